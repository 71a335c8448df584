// One press is one action. The answer to the first click of a double click often puts another control under the pointer,
// such as Resume in the place of Pause. A key that is held down does the same.

export function ignoreRepeatedPresses() {
  addEventListener("click", (event) => event.detail > 1 && ignore(event, "button, a"), true);
  addEventListener(
    "keydown",
    (event) => event.repeat && event.key === "Enter" && ignore(event, "button, a, input, select"),
    true,
  );
}

/**
 * @param {Event} event
 * @param {string} controls
 */
function ignore(event, controls) {
  if (!(event.target instanceof Element && event.target.closest(controls))) return;
  event.preventDefault();
  event.stopPropagation();
}
