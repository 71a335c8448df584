// The newest values of a device with their units, and which series of the history belongs to each.

import { h } from "../../lib/dom.js";
import { reading } from "../../lib/format.js";
import * as ui from "../../lib/widgets.js";

const LEADING = 6;

export function valueText({ value, unit = "" }) {
  const text = typeof value === "boolean" ? (value ? "on" : "off") : reading(value, 5);
  return unit ? `${text} ${unit}` : text;
}

/** The few measurements that say most. The other values are folded. */
export function readingsCard({ readings, health }) {
  if (readings.length === 0) return null;
  const measured = readings.filter((one) => !one.diagnostic && one.name !== "value");
  const hasUnits = measured.some((one) => one.unit || one.topic);
  const best = measured.filter((one) => !hasUnits || one.unit || one.topic).slice(0, LEADING);
  const leading = [...best, ...readings.filter(({ name }) => name === "battery")];
  const figure = (one) =>
    h("div", {}, h("dt", {}, one.title ?? one.name), h("dd", {}, valueText(one)));
  const all = ui.pairs(readings.map((one) => [ui.code(`reported.${one.name}`), valueText(one)]));
  const isStale = health === "down" || health === "unknown";
  return h(
    "section.card.readings",
    { "aria-label": isStale ? "Last values" : "Values", class: isStale && "stale" },
    leading.length > 0 && h("dl.figures", {}, leading.map(figure)),
    h("details", {}, h("summary", {}, `All ${readings.length} values, as checks name them`), all),
  );
}

/** A preset reads a value from the depth of a payload, so the end of the series' path decides. */
export function isSeriesOf(series, value) {
  const { name, topic, field } = value;
  if (topic) return field === series.field && (topic === series.topic || topic.includes("+"));
  const levels = series.topic.split("/");
  const isSingle = series.field === "value";
  const last = levels.at(levels.at(-1) === "state" ? -2 : -1);
  const path = (isSingle ? last : `${last}.${series.field}`).replaceAll(":", "_");
  return path === name || path.endsWith(`.${name}`);
}
