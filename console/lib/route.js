// The address of a view, such as `#clients?id=pump-7`.

/** A query string without the empty values. */
export function query(params = {}) {
  const given = Object.entries(params).filter(([, value]) => value != null && value !== "");
  return given.length > 0 ? `?${new URLSearchParams(given)}` : "";
}

export function address(view, params) {
  return `#${view}${query(params)}`;
}

export function go(view, params) {
  location.hash = address(view, params);
}

export function currentRoute() {
  const [, view, search] = location.hash.match(/^#?([^?]*)(.*)$/);
  return { view, params: Object.fromEntries(new URLSearchParams(search)) };
}
