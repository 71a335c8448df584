// Shadows: a document, and the writes and merges behind it on all nodes.

import { lanes } from "../drawings/lanes.js";
import { absent, get, request } from "../lib/api.js";
import { moment } from "../lib/format.js";
import { draftForm, form, input } from "../lib/forms.js";
import { go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 2;

export async function load({ thing, name, prefix, after_thing, after_name }, previous) {
  const list = await get("shadows", { prefix, after_thing, after_name, limit: 50 });
  const chosen = thing ? { thing, name } : (previous?.key ?? list.shadows[0]);
  if (!chosen) return { list };
  const key = { thing: chosen.thing, name: chosen.name ?? null };
  return { list, ...(await loadShadow(key, previous)) };
}

export async function loadShadow(key, previous) {
  const [shadow, { nodes, unanswered }, { why }] = await Promise.all([
    shadowRequest("GET", key).catch(absent),
    get("cluster/shadow/history", { ...key, limit: 30 }),
    get("shadow/why", key),
  ]);
  const lastSeen = (name) => previous?.nodes?.find((node) => node.name === name);
  nodes.push(...unanswered.map((name) => lastSeen(name) ?? { name, history: [] }));
  nodes.sort((a, b) => a.name.localeCompare(b.name));
  return { key, shadow, why, nodes, unanswered };
}

export function render({ list, key, shadow, why, nodes, unanswered = [] }, params) {
  const details = key
    ? ui.stack(documentCard(key, shadow), conflicts(why))
    : ui.card(
        "Document",
        ui.empty("Create one: ", ui.code("outpost shadow set lamp desired.on=true")),
      );
  return [
    ui.unanswered(unanswered),
    key && ui.card(`Writes and merges of ${title(key)}`, lanes(nodes)),
    ui.columns("wide-right", chooser(list, key, params), details),
  ];
}

export function shadowRequest(method, { thing, name }, body) {
  return request(method, `things/${encodeURIComponent(thing)}/shadow`, { name }, body);
}

function title({ thing, name }) {
  return name ? `${thing} / ${name}` : thing;
}

function chooser({ shadows, next }, key, params) {
  const isOpen = (shadow) => title(shadow) === title(key);
  const target = ({ thing, name }) => ({ ...params, thing, name });
  const last = shadows.at(-1);
  const nextPage = { prefix: params.prefix, after_thing: last?.thing, after_name: last?.name };
  const prefix = input("Name begins with", "prefix", { value: params.prefix });
  return ui.card(
    "Things",
    form("Find", (values) => go("shadows", values), prefix),
    ui.table("shadows", shadows, {
      Shadow: (shadow) => ui.link(title(shadow), "shadows", target(shadow), isOpen(shadow)),
      Version: ui.numeric((shadow) => shadow.version),
    }),
    next && ui.link("Next page", "shadows", nextPage),
  );
}

export function documentCard(key, shadow) {
  if (!shadow) return ui.card("Document", ui.empty("This node has no such shadow."));
  const section = (name) => new Map(leaves(shadow.state[name] ?? {}));
  const [desired, reported, delta] = ["desired", "reported", "delta"].map(section);
  const paths = [...new Set([...desired.keys(), ...reported.keys()])].sort();
  return ui.card(
    `Document, version ${shadow.version}`,
    ui.table("values", paths, {
      Key: (path) => JSON.parse(path).join("."),
      Desired: (path) => ui.code(desired.get(path)),
      Reported: (path) => ui.code(reported.get(path)),
      Delta: (path) => delta.has(path) && ui.badge("differs", "warn"),
    }),
    hasRole("operator") && desiredForm(key),
  );
}

/** Pairs of path and value, both as JSON, because a key may contain a dot. */
export function leaves(object, parents = []) {
  return Object.entries(object).flatMap(([key, value]) => {
    const path = [...parents, key];
    const isBranch = value instanceof Object && !Array.isArray(value);
    return isBranch ? leaves(value, path) : [[JSON.stringify(path), JSON.stringify(value)]];
  });
}

export function desiredForm(key) {
  const write = async ({ desired }) => {
    const isWhole = isUpdateDocument(desired);
    const body = isWhole ? desired : `{"state":{"desired":${asJson(desired)}}}`;
    const { version } = await shadowRequest("POST", key, body);
    const note = isWhole ? " The text was taken as a whole update document." : "";
    return `Version ${version} of ${title(key)} is on disk.${note}`;
  };
  const attributes = { placeholder: 'mode=eco, or JSON such as {"mode": "eco"}', required: true };
  const field = input("Desired values", "desired", attributes);
  return draftForm(`desired ${title(key)}`, "Update", write, field);
}

/** Turns `motor.speed=1450` into an object. A value that is no JSON is a text. */
function asJson(text) {
  const [, path, value] = text.match(/^\s*([^\s={]+)\s*=\s*(.*?)\s*$/) ?? [];
  if (!path) return text;
  const nest = (inner, key) => `{${JSON.stringify(key)}:${inner}}`;
  return path.split(".").reduceRight(nest, isJson(value) ? value : JSON.stringify(value));
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Whether the text is like `{"state":{"desired":…}}`. A lamp's `{"state":"on"}` is not. */
function isUpdateDocument(text) {
  try {
    const { state } = JSON.parse(text);
    return "desired" in state || "reported" in state;
  } catch {
    return false;
  }
}

export function conflicts(why) {
  const pairs = why.flatMap((holds) => holds.rivals.map((lost) => ({ holds, lost })));
  const keyOf = ({ path }) => path.join(".");
  const valueOf = ({ value }) => (value === null ? "a cleared value" : ui.code(value));
  const origin = (one) => [valueOf(one), ` from ${one.node}, `, moment(one.written_ms)];
  const table = ui.table("concurrent writes to one key", pairs, {
    Key: ({ holds }) => keyOf(holds),
    Holds: ({ holds }) => origin(holds),
    Lost: ({ holds, lost }) => [keyOf(lost) !== keyOf(holds) && `${keyOf(lost)} = `, origin(lost)],
  });
  const hint = pairs.length > 0 && ui.hint("Write a key again to end its conflict.");
  return ui.card("Conflicts", table, hint);
}
