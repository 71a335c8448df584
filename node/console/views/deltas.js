// The progress of desired values in the fleet, and the shadows whose delta is open.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { counted, moment, number, sum } from "../lib/format.js";
import { form, input } from "../lib/forms.js";
import { go } from "../lib/route.js";
import * as ui from "../lib/widgets.js";

/**
 * @typedef {Record<string, string | undefined>} Params
 * @typedef {{site: string | null, applied: number, reported_before: number, at_site: number, not_at_site: number, unknown: number}} Site
 * @typedef {{key: string, desired: unknown, reported: unknown}} Value
 * @typedef {{thing: string, name: string | null, site: string | null, at_site: boolean | null, since_ms: number, values: Value[]}} Delta
 * @typedef {{page?: {sites: Site[], only_reported: {value: string, shadows: number}[], deltas: Delta[], next: string | null}, mistake?: string, dueMs: number}} Data
 */

export const RELOAD_S = 3;

// A load reads all selected shadows, so the node gets a rest of so many times its duration.
const REST = 4;

const STAGES = [
  { field: "applied", title: "Applied", tone: "good" },
  { field: "reported_before", title: "Reported before", tone: "good" },
  { field: "at_site", title: "At the site", tone: "accent" },
  { field: "not_at_site", title: "Not at the site", tone: "bad" },
  { field: "unknown", title: "Unknown", tone: "warn" },
];

/**
 * @param {Params} params
 * @param {Data} [previous]
 * @returns {Promise<Data>}
 */
export async function load({ where, path, name, site, after }, previous) {
  const beganMs = performance.now();
  if (previous && beganMs < previous.dueMs) return previous;
  try {
    const page = await get("shadows/deltas", { where, path, name, site, after });
    return { page, dueMs: performance.now() + REST * (performance.now() - beganMs) };
  } catch (error) {
    if (!(error instanceof Error && "status" in error)) throw error;
    if (![400, 404, 501].includes(Number(error.status))) throw error;
    return { mistake: error.message, dueMs: 0 };
  }
}

/**
 * @param {Data} data
 * @param {Params} params
 */
export function render({ page, mistake }, params) {
  const chooser = form(
    "Show",
    (values) => go("deltas", values),
    input("Condition", "where", { value: params.where, placeholder: "labels.room = 'yard'" }),
    input("Path", "path", { value: params.path, placeholder: "desired.interval" }),
    input("Named shadow", "name", { value: params.name }),
    input("Site", "site", { value: params.site }),
  );
  if (!page) return [ui.card("Selection", chooser, ui.banner("bad", mistake))];
  const pages = ui.row(
    params.after && ui.link("First page", "deltas", { ...params, after: null }),
    page.next && ui.link("Next page", "deltas", { ...params, after: page.next }),
  );
  return [
    ui.card("Selection", chooser),
    !params.after && progress(page.sites, params),
    page.only_reported.length > 0 &&
      ui.card(
        "Without a desired value",
        ui.table("reported values", page.only_reported, {
          Reported: (count) => ui.code(count.value),
          Shadows: ui.numeric((count) => number(count.shadows)),
        }),
      ),
    ui.card("Open deltas", list(page.deltas), pages),
  ];
}

/**
 * @param {Site[]} sites
 * @param {Params} params
 */
function progress(sites, params) {
  if (sites.length === 0) {
    const command = ui.code("outpost shadow set --where CONDITION desired.KEY=VALUE");
    return ui.card("Progress", ui.empty("Nothing is desired here. Set a value with ", command));
  }
  const totals = STAGES.map(({ field }) => sum(sites.map((site) => site[field])));
  const counts = STAGES.map(({ field, title }) => [title, ui.numeric((it) => number(it[field]))]);
  return ui.card(
    `${number(totals[0])} of ${counted(sum(totals), "shadow")} applied`,
    ui.table("sites", sites, {
      Site: ({ site }) => site && ui.link(site, "deltas", { ...params, site }),
      Progress: bar,
      ...Object.fromEntries(counts),
    }),
  );
}

/**
 * Only the shadows that have the value fill the bar.
 * @param {Site} site
 */
function bar(site) {
  const present = STAGES.filter(({ field }) => site[field] > 0);
  const label = present.map(({ field, title }) => `${title}: ${site[field]}`).join(", ");
  const part = ({ field, tone }) =>
    h("span", { class: tone === "good" ? tone : "open", style: { flex: site[field] } });
  const parts = present.map(part);
  return h("div.shares", { role: "img", "aria-label": label, title: label }, parts);
}

/** @param {Delta[]} deltas */
function list(deltas) {
  return ui.table("open deltas", deltas, {
    Shadow: ({ thing, name }) =>
      ui.link(name ? `${thing} / ${name}` : thing, "shadows", { thing, name }),
    Site: (delta) => delta.site,
    "At the site": arrival,
    Since: (delta) => moment(delta.since_ms),
    Desired: (delta) => delta.values.map(difference),
  });
}

/** @param {Delta} delta */
function arrival({ at_site }) {
  if (at_site === null) return ui.badge("unknown");
  return at_site ? ui.badge("yes", "accent") : ui.badge("not yet", "bad");
}

/** @param {Value} value */
function difference({ key, desired, reported }) {
  const text = JSON.stringify(reported);
  const report = text === JSON.stringify(desired) ? "reported before the write" : `reports ${text}`;
  const shown = reported === null ? "not reported" : report;
  return h("div", {}, ui.code(`${key} = ${JSON.stringify(desired)}`), " ", ui.muted(shown));
}
