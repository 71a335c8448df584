// Devices: the whole fleet, the worst first. The address holds the query.

import { STATES, dayStrip, shape, stateLabel } from "../drawings/health.js";
import { sparkline } from "../drawings/plot.js";
import { get, optional } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { ago, brief, counted, number, span } from "../lib/format.js";
import { button, primaryButton } from "../lib/forms.js";
import { download, startOf, withNumbers } from "../lib/history.js";
import { address, go, query } from "../lib/route.js";
import { hasRole, now, update } from "../lib/state.js";
import * as ui from "../lib/widgets.js";
import { attention } from "../overview.js";
import { addDevice } from "./device/add.js";
import { label, pause, resume } from "./device/changes.js";
import { PROTOCOLS, mainSwitch, thingOf } from "./device/outputs.js";
import { isCurrent, isSeriesOf, staleness, valueText } from "./device/readings.js";
import { loadClients, welcome } from "./device/welcome.js";

export const RELOAD_S = 2;

const ROWS = 50;
const ROWS_MAX = 1_000;
const SPARKS_MAX = 100;
const SPARKS_EVERY_MS = 15_000;

const selected = new Set();
/** The labels and versions that any page has had, so that a filter leaves the other choices in its menu. */
const seen = { label: new Set(), firmware: new Set() };
let sparks = { dueMs: 0, names: "", since_ms: 0, until_ms: 0, byName: new Map() };

export async function load(params) {
  const limit = Math.min(Number(params.rows) || ROWS, ROWS_MAX);
  const page = {
    ...selection(params),
    fold: !params.parent && !params.q,
    after: params.after,
    limit,
  };
  const [fleet, hardware] = await Promise.all([
    get("things", page).catch(withMistake),
    get("hardware").catch(optional),
  ]);
  for (const { labels, firmware } of fleet.things) {
    for (const pair of Object.entries(labels)) seen.label.add(pair.join("="));
    if (firmware) seen.firmware.add(firmware);
  }
  const names = fleet.things.map(({ name }) => name);
  for (const name of selected) if (!names.includes(name)) selected.delete(name);
  loadSparks(fleet.things).catch(() => {});
  update({ failing: fleet.counts.down + fleet.counts.degraded });
  const units = new Map(hardware?.devices.map((unit) => [thingOf(fleet.node, unit), unit]));
  return { ...fleet, units, limit, first: fleet.total === 0 && (await loadClients()) };
}

export function leave() {
  selected.clear();
}

export function heading({ total, nodes, node }, params) {
  return {
    note: ui.muted(`${number(total)} at ${counted(nodes.length || 1, "node")}, seen from ${node}`),
    actions: [
      total > 0 && button("Export CSV", () => exportCsv(params)),
      hasRole("admin") && primaryButton("Add device", addDevice),
    ],
  };
}

export function render(fleet, params) {
  const notes = fleet.notes.map((note) => ui.banner("warn", note));
  if (fleet.first) return [attention(), notes, welcome(fleet.first)];
  const mistake = h("div", { role: "alert" }, fleet.mistake && ui.banner("bad", fleet.mistake));
  const list = [toolbar(fleet, params), mistake, bulk(), table(fleet, params)];
  const card = h("section.card.fleet", { "aria-label": "Devices" }, list, footer(fleet, params));
  return [attention(), tiles(fleet, params), card, notes];
}

/** A mistake in the condition leaves the search field on the page. */
async function withMistake(error) {
  if (error.status !== 400 && error.status !== 501) throw error;
  return {
    ...(await get("things", { limit: 1 })),
    things: [],
    matched: 0,
    next: null,
    mistake: error.message,
  };
}

/** Plain words are parts of a name, a title or a label. Anything else is a condition in rule SQL, and the menus add to it. */
function selection(params) {
  const { q = "", health = "", node = "", label = "", firmware = "", parent = "", sort } = params;
  const condition =
    /[<>=]|'\s+in\s|\s(in\s*\(|like\s+'|between\s+\S+\s+and\s|is\s+(not\s+)?null)|\b(reported|desired)\.|^(not\s+)?(connected|supervised)(\s+(and|or)\s|$)/i;
  const isName = !condition.test(q.trim());
  const quoted = (text) => `'${text.replaceAll("'", "''")}'`;
  const [key, ...value] = label.split("=");
  const menus = [
    health && `health = ${quoted(health)}`,
    node && `node = ${quoted(node)}`,
    label && `labels[${quoted(key)}] = ${quoted(value.join("="))}`,
    firmware && `firmware = ${quoted(firmware)}`,
  ].filter(Boolean);
  const own = isName ? [] : [menus.length > 0 ? `(${q})` : q];
  const where = [...own, ...menus].join(" AND ");
  return { search: isName ? q.trim() : null, where, parent, sort };
}

/** The list does not wait for the history. Young history is stretched over the whole line. */
async function loadSparks(things) {
  const devices = things
    .filter(({ folded }) => !folded)
    .slice(0, SPARKS_MAX)
    .map(({ name }) => name);
  const names = JSON.stringify(devices.toSorted());
  const isFresh = names === sparks.names && performance.now() < sparks.dueMs;
  if (isFresh || devices.length === 0) return;
  sparks = { ...sparks, names, dueMs: performance.now() + SPARKS_EVERY_MS };
  let lines = await readSparks(devices, "24h");
  // Each step finds the start of young data more exactly.
  for (let step = 0; step < 2; step += 1) {
    const firstMs = startOf([...lines.byName.values()]) ?? lines.since_ms;
    const ageMs = Math.max(lines.until_ms - firstMs, 30_000);
    if (ageMs > 0.8 * (lines.until_ms - lines.since_ms)) break;
    lines = await readSparks(devices, lines.until_ms - ageMs, 48);
  }
  sparks = { ...sparks, ...lines };
  update();
}

async function readSparks(devices, since, points) {
  const byName = new Map();
  let answer;
  // A proxy refuses a long address.
  for (const device of batches(devices, 3_000)) {
    answer = await get("history/overview", { device, since, points });
    for (const { device, series } of answer.devices) {
      if (series) byName.set(device, withNumbers(series));
    }
  }
  return { since_ms: answer.since_ms, until_ms: answer.until_ms, byName };
}

function batches(names, charsMax) {
  const all = [];
  let chars = Infinity;
  for (const name of names) {
    const size = encodeURIComponent(name).length + "&device=".length;
    if (chars + size > charsMax) {
      all.push([]);
      chars = 0;
    }
    all[all.length - 1].push(name);
    chars += size;
  }
  return all;
}

function narrowed(params, changes) {
  return { ...params, rows: null, after: null, ...changes };
}

function tiles(fleet, params) {
  const { counts, new_this_hour: fresh, total, unreachable, things, unsupervised } = fleet;
  const lately = (health) => fresh[health] > 0 && `${number(fresh[health])} new this hour`;
  const endsMs = things.flatMap(({ paused_until_ms }) => paused_until_ms ?? []);
  const remarks = {
    down: fleet.parents_down > 0 ? `and ${counted(fleet.parents_down, "parent")}` : null,
    unknown:
      unreachable.length > 0 &&
      `${number(unreachable.length)} unreachable parent${unreachable.length > 1 ? "s" : ""}`,
    ok:
      unsupervised > 0
        ? `${number(unsupervised)} not supervised`
        : `${Math.floor((1_000 * counts.ok) / total) / 10} %`,
    paused:
      endsMs.length > 0 && endsMs.length === counts.paused && `until ${brief(Math.max(...endsMs))}`,
  };
  const tile = ([health, title]) => {
    const isChosen = params.health === health;
    const href = address("devices", narrowed(params, { health: isChosen ? null : health }));
    return h(
      "a",
      { href, "aria-current": isChosen },
      h("span", {}, shape(health), title),
      h("strong", {}, number(counts[health])),
      h("small", {}, remarks[health] ?? lately(health)),
    );
  };
  return h("nav.card.states", { "aria-label": "States" }, Object.entries(STATES).map(tile));
}

function toolbar({ nodes }, params) {
  const search = h("input", {
    name: "q",
    type: "search",
    value: params.q,
    "aria-label": "Words or a condition",
    placeholder: "Words, or a condition such as  reported.battery < 20",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    enterkeyhint: "search",
  });
  const apply = (form) => go("devices", narrowed(params, Object.fromEntries(new FormData(form))));
  const onsubmit = (event) => {
    event.preventDefault();
    apply(event.target);
  };
  const menu = (title, name, values) => {
    const chosen = params[name] ?? "";
    const option = (value) =>
      h("option", { value, key: value, selected: value === chosen }, value || title);
    const all = [...new Set(["", ...values, chosen])].sort();
    const onchange = ({ target }) => apply(target.form);
    return h(
      "select",
      { name, "aria-label": title, class: chosen && "accent", onchange },
      all.map(option),
    );
  };
  const menus = [
    menu("Node", "node", nodes),
    menu("Label", "label", seen.label),
    menu("Firmware", "firmware", seen.firmware),
  ];
  return h("form.toolbar", { role: "search", onsubmit }, h("div.search", {}, search), menus);
}

function bulk() {
  const names = [...selected];
  if (names.length === 0) return null;
  return h(
    "div.row.bulk",
    {},
    h("b", {}, `${counted(names.length, "device")} selected`),
    button("Pause alarms", () => pause(names)),
    button("Resume alarms", () => resume(names)),
    button("Set a label", () => label(names)),
  );
}

function table(fleet, params) {
  const { things, mistake } = fleet;
  if (things.length === 0) return !mistake && ui.empty("No device matches.");
  const names = things.filter(({ folded }) => !folded).map(({ name }) => name);
  const column = (kind, title, more = {}) => h("th", { scope: "col", class: kind, ...more }, title);
  const sorted = (kind, title, sort) => {
    const current = params.sort ?? "health";
    const order = { [sort]: "ascending", [`-${sort}`]: "descending" }[current];
    const next = { ...params, after: null, sort: current === sort ? `-${sort}` : sort };
    return column(kind, ui.link(title, "devices", next), { "aria-sort": order });
  };
  const head = h(
    "tr",
    {},
    hasRole("operator") && column("pick", picker("Select all", names)),
    sorted("name", "Device", "title"),
    sorted("verdict", "Health", "health"),
    column("wide", "Last 24 hours"),
    sorted("large", "Last message", "last_message"),
    column("numeric", "Value"),
    sorted("large", "Node", "node"),
    sorted("wide numeric", "Firmware", "firmware"),
  );
  return h(
    "table",
    {},
    h("thead", {}, head),
    h(
      "tbody",
      {},
      things.map((thing) => row(thing, fleet)),
    ),
  );
}

function picker(title, names) {
  const checked = names.length > 0 && names.every((name) => selected.has(name));
  const onchange = () => {
    for (const name of names) selected[checked ? "delete" : "add"](name);
    update();
  };
  return h("label", {}, h("input", { type: "checkbox", "aria-label": title, checked, onchange }));
}

function row(thing, { units }) {
  const { name, health, folded, since_ms, last_message_ms } = thing;
  const about = [
    ...Object.values(thing.labels).slice(0, 2),
    thing.title && thing.title !== name ? name : PROTOCOLS[thing.protocol],
  ];
  const behind =
    folded > 0 && ui.link(`${counted(folded, "device")} behind it ›`, "devices", { parent: name });
  const title = [
    ui.link(thing.title ?? name, "device", { name }),
    h("small", {}, behind || about.filter(Boolean).join(" · ")),
  ];
  const cause = thing.text || thing.blind_spots.join(". ");
  const lasting = since_ms > 0 && ui.muted(` for ${span(now() - since_ms)}`);
  return h(
    "tr",
    { key: `${thing.kind} ${name}`, class: folded > 0 && "folded" },
    hasRole("operator") &&
      h("td.pick", {}, !folded && picker(`Select ${thing.title ?? name}`, [name])),
    h("td.name", {}, title),
    h("td.verdict", {}, h("p", {}, stateLabel(health), lasting), h("p.cause", {}, cause)),
    h("td.wide", {}, dayStrip(thing.day)),
    h("td.large.recency", {}, !(folded && !last_message_ms) && ago(last_message_ms, now())),
    h("td.numeric", {}, value(thing, units.get(name))),
    h("td.large.recency", {}, thing.node),
    h("td.wide.numeric.muted", {}, !folded && (thing.firmware ?? "–")),
  );
}

/** Of a client without a description, the history knows the topics better than health does. */
function value({ name, health, protocol, value }, unit) {
  const found = sparks.byName.get(name);
  const isKnown = Boolean(value && (value.unit || value.title || protocol === "topic"));
  const series = found && (!isKnown || isSeriesOf(found, value)) && found;
  const field = series?.field === "value" ? series.topic.split("/").at(-1) : series?.field;
  const last = series && (series.kind === "flag" ? series.last > 0 : series.last);
  const shown =
    series && !isKnown ? { name: field.replace(/^reported\./, ""), value: last } : value;
  const isStale = !isCurrent(value ?? {}, health);
  const figure = () => (isStale ? h("s", {}, valueText(shown)) : valueText(shown));
  const label = () => [shown.title ?? shown.name, isStale && `, ${staleness(shown).split(",")[0]}`];
  return h(
    "div.value",
    { class: isStale ? "stale" : "accent" },
    series && sparkline(series, sparks.since_ms, sparks.until_ms),
    mainSwitch(unit) ?? (shown && h("p", {}, figure(), h("small", {}, label()))),
  );
}

function footer({ things, matched, total, next, limit }, params) {
  const rows = things.reduce((sum, { folded }) => sum + (folded || 1), 0);
  const count = next || params.after ? rows : matched;
  const isNarrowed = ["q", "health", "node", "label", "firmware", "parent"].some(
    (name) => params[name],
  );
  const more = limit < ROWS_MAX ? { rows: Math.min(4 * limit, ROWS_MAX) } : { after: next };
  const scope = isNarrowed
    ? `${number(matched)} that match${params.parent ? ` behind ${params.parent}` : ""}`
    : number(total);
  return h(
    "footer",
    {},
    ui.muted(`${number(count)} of ${scope}${params.sort ? "" : ", worst first"}`),
    isNarrowed && ui.link(`Show all ${number(total)}`, "devices"),
    next && ui.link("Show more", "devices", { ...params, ...more }),
  );
}

function exportCsv(params) {
  download(`api/v1/things.csv${query(selection(params))}`, "devices.csv");
}
