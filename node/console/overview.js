// What needs attention in the whole installation: the facts of `outpost status`, for the frame and the first page.

import { get } from "./lib/api.js";
import { counted } from "./lib/format.js";
import { signal, state, update } from "./lib/state.js";
import { badge, banner, link } from "./lib/widgets.js";

const LOAD_EVERY_MS = 5_000;
// A large fleet takes a while, so the node gets a rest of so many times the duration of a load.
const REST = 10;
const SITES_NAMED = 5;

let dueMs = 0;

export async function loadOverviewIfDue() {
  const beganMs = performance.now();
  if (!state.isLive || state.isPaused || document.hidden || beganMs < dueMs) return;
  dueMs = Infinity;
  // A leaf has no sites, and a small build has no devices.
  const parts = {
    failing: get("things", { limit: 1 }).then(({ counts }) => counts.down + counts.degraded),
    alarms: get("alarms").then(({ open }) => open),
    sites: get("sites", { limit: SITES_NAMED }),
    problems: get("problems").then(({ problems }) => problems),
  };
  const taken = Object.entries(parts).map(async ([name, part]) => {
    update({ [name]: await part.catch(() => null) });
  });
  await Promise.allSettled([...taken, followRole()]);
  const endedMs = performance.now();
  dueMs = endedMs + Math.min(Math.max(LOAD_EVERY_MS, REST * (endedMs - beganMs)), 30_000);
}

async function followRole() {
  const session = await get("session");
  if (session.role === state.session.role) return;
  update({ session });
  signal("reload");
}

/** The worst fact, for the frame. */
export function condition() {
  const { cluster, isLive, isPaused, alarms, problems } = state;
  const lost = cluster.nodes.filter((node) => node.state !== "up");
  const sick = cluster.nodes.find((node) => node.figures && node.figures.status !== "ok");
  const serious = problems?.filter(({ level }) => level !== "notice").length;
  if (!isLive) return badge("No live data", "bad");
  if (isPaused) return badge("Frozen", "warn");
  if (lost.length > 0) return badge(`${counted(lost.length, "node")} cut off`, "bad");
  if (absentSites() > 0) return badge(`${counted(absentSites(), "site")} away`, "bad");
  if (sick) return badge(sick.figures.status, "bad");
  if (alarms > 0) return badge(counted(alarms, "open alarm"), "warn");
  if (!problems) return badge("Problems unknown", "warn");
  if (serious > 0) return badge(counted(serious, "problem"), "warn");
  return badge(`${counted(cluster.nodes.length, "node")} up`, "good");
}

/** The sites without a link, and those whose hub does not answer. */
export function absentSites() {
  const { away = 0, unknown = 0 } = state.sites?.states ?? {};
  return away + unknown;
}

export function hasSites() {
  return state.sites?.sites.length > 0;
}

/** Banners for the absent sites and the open alarms. */
export function attention() {
  const absent =
    state.sites?.sites.filter((site) => ["away", "unknown"].includes(site.state)) ?? [];
  const names =
    absent.map(({ name }) => name).join(", ") + (absentSites() > absent.length ? ", …" : "");
  return [
    absentSites() > 0 &&
      banner("bad", link(`${counted(absentSites(), "site")} away`, "sites"), `: ${names}`),
    state.alarms > 0 && banner("warn", link(counted(state.alarms, "open alarm"), "alarms")),
  ];
}
