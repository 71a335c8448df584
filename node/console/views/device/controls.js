// The card Controls: each desired value of the shadow, and each output of a hardware device.

import { brief, reading } from "../../lib/format.js";
import * as ui from "../../lib/widgets.js";
import { leaves, shadowRequest } from "../shadows.js";
import { control, outputs, positions } from "./outputs.js";

export function controls({ name, node, has_shadow }, shadow, unit) {
  const all = unit ? outputs(unit, shadow, node) : desiredValues(name, shadow);
  const edit = ui.link("Edit as JSON", "device", { name, tab: "shadow" });
  const none = unit
    ? "This device has no outputs."
    : "A desired value of the shadow becomes a switch or a field here.";
  return ui.cardWith(
    "Controls",
    (has_shadow || !unit) && edit,
    all.length > 0 ? all : ui.hint(none),
  );
}

/** The paths of the desired values that the device has not reported. */
export function unapplied(shadow) {
  return leaves(shadow?.state.delta ?? {}).map(([path]) => JSON.parse(path));
}

/** Writes one desired value. It stays JSON text, which keeps all digits of a number. */
export function desire(thing, path, json) {
  const nested = path.reduceRight((inner, key) => `{${JSON.stringify(key)}:${inner}}`, json);
  return shadowRequest("POST", { thing, name: null }, `{"state":{"desired":${nested}}}`);
}

function desiredValues(thing, shadow) {
  const waiting = unapplied(shadow).map((path) => JSON.stringify(path));
  return leaves(shadow?.state.desired ?? {}).map(([id]) => {
    const path = JSON.parse(id);
    const at = (tree) => path.reduce((branch, key) => branch?.[key], tree);
    const [desired, reported] = [at(shadow.state.desired), at(shadow.state.reported)];
    const since = brief(1_000 * at(shadow.metadata?.desired)?.timestamp || null);
    const isWaiting = waiting.includes(id);
    const reports = reported === undefined ? "nothing" : reading(reported, 15);
    const remark = isWaiting
      ? `waiting since ${since}; reports ${reports}`
      : `applied; set at ${since}`;
    const send = (text) => desire(thing, path, asJson(text, desired));
    return control(path.join("."), desired, remark, isWaiting, send);
  });
}

/** A value keeps its type. */
function asJson(text, old) {
  if (typeof old === "string") return JSON.stringify(text);
  if (positions(old)) return text;
  const isList = Array.isArray(old);
  try {
    const value = JSON.parse(text);
    if (isList ? Array.isArray(value) : typeof value === "number") return text;
  } catch {
    // The message below names the expected form.
  }
  throw new Error(`“${text}” is no ${isList ? "list such as [1, 2]" : "number such as 21.5"}.`);
}
