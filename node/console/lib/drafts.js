// The typed values of forms. They outlast Back, a reload and a new sign-in, and end with the tab.

import { mapElements } from "./dom.js";
import { state, update } from "./state.js";

/** An action returns this if it has not used up the values of its form. */
export const KEEP_DRAFT = Symbol("keep the draft");

const PREFIX = "outpost.draft ";

/** @param {string} subject */
const keyOf = (subject) =>
  `${PREFIX}${JSON.stringify([location.pathname, state.session?.name, subject])}`;

/**
 * The values by the names of their fields. Null: nothing was typed.
 * @param {string} subject
 * @returns {Record<string, string> | null}
 */
export function draftOf(subject) {
  return JSON.parse(sessionStorage.getItem(keyOf(subject)) ?? "null");
}

/**
 * @param {string} subject
 * @param {Record<string, string> | null} values
 */
export function setDraft(subject, values) {
  if (values) sessionStorage.setItem(keyOf(subject), JSON.stringify(values));
  else sessionStorage.removeItem(keyOf(subject));
  update();
}

export function forgetDrafts() {
  const keys = Object.keys(sessionStorage).filter((key) => key.startsWith(PREFIX));
  for (const key of keys) sessionStorage.removeItem(key);
}

/**
 * The values of a form, without its passwords.
 * @param {HTMLFormElement} form
 * @returns {Record<string, string>}
 */
export function typedIn(form) {
  const fields = [...form.querySelectorAll("input, textarea, select")];
  const kept = fields.filter((field) => "value" in field && !field.matches("[type=password]"));
  return Object.fromEntries(kept.map((field) => [field.getAttribute("name"), field["value"]]));
}

/**
 * The fields with the values of a draft.
 * @param {unknown[]} fields
 * @param {Record<string, string>} draft
 */
export function filledIn(fields, draft) {
  return mapElements(fields, (field) => {
    const { name } = field.attributes;
    if (!Object.hasOwn(draft, name)) return field;
    if (field.tag !== "select") return field.with({ value: draft[name] });
    const choose = (option) => option.with({ selected: option.attributes.value === draft[name] });
    return field.with({}, field.children.map(choose));
  });
}
