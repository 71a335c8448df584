// The address of a view, such as `#diagnose/trace?id=7`.

import { pathOf, viewAt } from "../sections.js";

/** A query string without the empty values. A list repeats its parameter. */
export function query(params = {}) {
  const pairs = ([name, values]) => [values].flat().map((value) => [name, value]);
  const all = Object.entries(params).flatMap(pairs);
  const given = all.filter(([, value]) => value != null && value !== "");
  return given.length > 0 ? `?${new URLSearchParams(given)}` : "";
}

export function address(view, params) {
  return `#${pathOf(view)}${query(params)}`;
}

export function go(view, params) {
  location.hash = address(view, params);
}

/** Like `go`, and waits for the change of the view, which clears the notice. */
export async function arriveAt(view, params) {
  if (location.hash === address(view, params)) return;
  const changed = new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
  go(view, params);
  await changed;
}

export function currentRoute() {
  const [, path, search] = location.hash.match(/^#?([^?]*)(.*)$/);
  return { view: viewAt(path), params: Object.fromEntries(new URLSearchParams(search)) };
}

/** Replaces an unknown address by that of the start page, and leaves the browser's history as it is. */
export function redirect() {
  const { view, params } = currentRoute();
  const isCurrent = location.hash.split("?")[0] === address(view);
  if (!isCurrent) history.replaceState(null, "", address(view, params));
}
