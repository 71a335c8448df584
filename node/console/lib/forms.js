// Forms and buttons. An action may return a text, which becomes the page's notice.

import { h } from "./dom.js";
import { KEEP_DRAFT, draftOf, filledIn, setDraft, typedIn } from "./drafts.js";
import { signal, state, update } from "./state.js";

const GOOD_NOTICE_MS = 10_000;

const busy = new WeakSet();

/** The action gets the values of the fields by name. */
export function form(verb, action, ...fields) {
  const onsubmit = (event) => {
    event.preventDefault();
    run(event.target, () => action(Object.fromEntries(new FormData(event.target))));
  };
  return h("form", { onsubmit }, fields, h("button.primary", {}, verb));
}

/**
 * A form whose typed values stay with their subject, such as one rule, until the action has succeeded. The form of
 * another subject never gets them.
 */
export function draftForm(subject, verb, action, ...fields) {
  const submit = async (values) => {
    const sent = JSON.stringify(draftOf(subject));
    const text = await action(values);
    // What was typed during the request is a new draft.
    if (text !== KEEP_DRAFT && JSON.stringify(draftOf(subject)) === sent) setDraft(subject, null);
    return text;
  };
  const oninput = ({ currentTarget }) => setDraft(subject, typedIn(currentTarget));
  return form(verb, submit, filledIn(fields, draftOf(subject) ?? {})).with({
    key: subject,
    oninput,
  });
}

/** Fields in which Enter runs this action, and not that of their form. */
export function fieldsOf(action, ...fields) {
  const onkeydown = (event) => {
    if (event.key !== "Enter" || event.isComposing) return;
    event.preventDefault();
    run(event.currentTarget, () => action(Object.fromEntries(new FormData(event.target.form))));
  };
  return h("div.fields", { onkeydown }, fields);
}

export function input(label, name, attributes = {}) {
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  return h("label.grows", {}, label, h("input", { name, ...plain, ...attributes }));
}

export function textarea(label, name, value, attributes = {}) {
  const area = h("textarea", { name, value, rows: 4, spellcheck: "false", ...attributes });
  return h("label.fills", {}, label, area);
}

/** `options` has a text for each value. */
export function select(label, name, options, chosen) {
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("label", {}, label, h("select", { name }, Object.entries(options).map(option)));
}

/** Names that are typed with commas or spaces between them. */
export function names(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

export function checkbox(label, name, checked) {
  const box = h("input", { type: "checkbox", name, value: "true", checked });
  return h("label.checkbox", {}, box, label);
}

/** In a form, the action gets the values of the fields by name. */
export function button(text, action, attributes = {}) {
  const onclick = ({ currentTarget: control }) =>
    run(control, () => action(Object.fromEntries(new FormData(control.form ?? undefined))));
  return h("button", { type: "button", onclick, ...attributes }, text);
}

export function primaryButton(text, action) {
  return button(text, action, { class: "primary" });
}

/** A switch. The action gets the wanted position. */
export function toggle(label, isOn, action) {
  const attributes = { role: "switch", "aria-checked": String(isOn), "aria-label": label };
  return button("", () => action(!isOn), attributes);
}

/** The question names the object, because rows move while the page updates. */
export function dangerButton(text, question, action) {
  const onclick = (event) => confirm(question) && run(event.target, action);
  return h("button.bad", { type: "button", onclick }, text);
}

/** The text of a notice, with the warnings of the node's answer. */
export function withWarnings(text, { warnings = [] }) {
  return [text, ...warnings].join(" ");
}

/** A long text, such as a warning, needs more time to be read. An error stays until it is closed. */
function noticeMs(text) {
  return GOOD_NOTICE_MS + 100 * text.length;
}

export async function run(control, action) {
  if (busy.has(control)) return;
  busy.add(control);
  try {
    const text = await action();
    const notice = typeof text === "string" ? { text, tone: "good" } : null;
    update({ notice });
    if (notice)
      setTimeout(() => state.notice === notice && update({ notice: null }), noticeMs(text));
    signal("reload");
  } catch (error) {
    update({ notice: { text: error.message, tone: "bad" } });
  } finally {
    busy.delete(control);
  }
}
