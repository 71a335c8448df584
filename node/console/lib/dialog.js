// The one dialog of the page. The browser keeps the focus inside it, and returns it at the end.

import { h } from "./dom.js";
import { setDraft } from "./drafts.js";
import { button, draftForm } from "./forms.js";
import { state, update } from "./state.js";
import { banner, code } from "./widgets.js";

/** @type {{ title: string, content: () => unknown } | null} */
let opened = null;

export function openDialog(title, content) {
  opened = { title, content };
  update({ notice: null });
  return opened;
}

/** A dialog with one form. The dialog closes when the action has succeeded. After Back or a reload, it opens with what was typed. */
export function ask(title, verb, action, ...fields) {
  const submit = async (values) => {
    const text = await action(values);
    if (opened === own) closeDialog();
    return text;
  };
  const own = openDialog(title, () => draftForm(title, verb, submit, ...fields));
}

export function closeDialog() {
  opened = null;
  document.querySelector("dialog")?.close();
}

/** The person has closed the dialog, and so wants none of its values. */
function cancel() {
  const title = opened?.title;
  closeDialog();
  if (title) setDraft(title, null);
}

/** With an argument: whether that result of `openDialog` is still the open dialog. */
export function isDialogOpen(own = opened) {
  return opened !== null && own === opened;
}

export function dialog() {
  // The event also follows `closeDialog`, and another dialog may be open by then.
  const onclose = ({ target }) => {
    if (!opened || target.open) return;
    cancel();
    update({ notice: null });
  };
  const { notice } = state;
  const content =
    opened &&
    h(
      "div.card",
      { key: opened },
      h("h2", { id: "dialog-title" }, opened.title),
      h("div.stack", {}, opened.content()),
      h("div", { role: "alert" }, notice && banner(notice.tone, notice.text)),
      button("Close", cancel, { class: "close" }),
    );
  return h("dialog", { onclose, "aria-labelledby": opened && "dialog-title" }, content);
}

/** Runs after each drawing. A new step of a dialog replaces the control that had the focus. */
export function showDialog() {
  const element = document.querySelector("dialog");
  if (!opened || !element) return;
  if (!element.open) element.showModal();
  else if (document.activeElement === document.body) element.querySelector("button")?.focus();
}

/** A text that is meant for the clipboard, such as a key. */
export function copyable(label, text) {
  const copy = () => navigator.clipboard.writeText(text).then(() => `Copied ${label}.`);
  const block = h("pre", { tabindex: 0, role: "group", "aria-label": label }, code(text));
  return h("div.copyable", {}, block, button(`Copy ${label}`, copy));
}
