// The state that all views share.

const ROLES = ["viewer", "operator", "admin"];

/** @type {Record<string, any>} */
export const state = {
  /** The answer of `/api/v1/session`; null while signed out. */
  session: null,
  /** The newest `state` event. */
  cluster: null,
  /** The last 15 minutes: `[wall_ms, received, sent, outbox, connections]`. */
  points: [],
  isLive: true,
  isPaused: false,
  /** The outcome of the last action: `{ text, tone }`. */
  notice: null,
  /** The number of devices that are down or degraded. */
  failing: 0,
  /** The number of open alarms. Like the next two, it is null while it is unknown. */
  alarms: null,
  /** The first page of `/api/v1/sites`. */
  sites: null,
  /** The list of `/api/v1/problems`. */
  problems: null,
};

const signals = new EventTarget();

/** The signals are `change`, `reload` (the data of the view) and `unauthorized`. */
export function signal(name) {
  signals.dispatchEvent(new Event(name));
}

export function on(name, listener) {
  signals.addEventListener(name, () => listener());
}

export function update(changes = {}) {
  Object.assign(state, changes);
  signal("change");
}

/** The node's time. The browser's clock may differ. */
export function now() {
  return state.cluster?.wall_ms ?? Date.now();
}

/** Only hides controls. The node checks the role of each request. */
export function hasRole(role) {
  return ROLES.indexOf(state.session?.role) >= ROLES.indexOf(role);
}
