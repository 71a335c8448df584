// The open view and its data. A module in `views/` exports:
//
//   render(data, params)     its elements
//   load(params, previous)   its data from the API (optional)
//   RELOAD_S                 seconds between two loads (optional, 1)
//   leave()                  runs when another view opens (optional)

import { currentRoute } from "./lib/route.js";
import { state, update } from "./lib/state.js";

export const TITLES = {
  cluster: "Cluster",
  shadows: "Shadows",
  clients: "Clients",
  ways: "A message’s way",
  topics: "Topics",
  actors: "Actors",
  trace: "Trace",
  rules: "Rules",
  hardware: "Bridges and hardware",
  rollouts: "Firmware",
  config: "Configuration",
  access: "Access",
};

// Events of the stream trigger the loads, and they come about once a second.
const JITTER_MS = 300;

export let page = {};

export async function openPage() {
  const { view, params } = currentRoute();
  const name = Object.hasOwn(TITLES, view) ? view : "cluster";
  const isSameView = name === page.name;
  if (!isSameView) page.view?.leave?.();
  // The old content stays until the new data is there, so the focus stays too.
  const opened = { name, params, content: isSameView ? page.content : null };
  if (isSameView) opened.view = page.view;
  page = opened;
  document.title = `${TITLES[name]} · Outpost`;
  update({ notice: null });
  try {
    opened.view = await import(`./views/${name}.js`);
  } catch {
    opened.error = "This view could not be loaded. Reload the page when the node answers.";
    return update();
  }
  if (page === opened) await reloadPage();
}

export function reloadPageIfDue() {
  const isWatched = state.isLive && !state.isPaused && !document.hidden;
  if (isWatched && page.view?.load && performance.now() >= page.dueMs) reloadPage();
}

export async function reloadPage() {
  const target = page;
  const { view, params } = target;
  if (!view || target.isLoading) return;
  target.isLoading = true;
  target.dueMs = performance.now() + (view.RELOAD_S ?? 1) * 1_000 - JITTER_MS;
  try {
    const data = await view.load?.(params, target.data);
    Object.assign(target, { data, error: null, content: () => view.render(data, params) });
  } catch (error) {
    target.error = error.message;
  }
  update();
  target.isLoading = false;
}
