// The history of one device: its health, and the measurements that change. Other series are one link away.

import { healthSpans } from "../../drawings/health.js";
import { timeline } from "../../drawings/timeline.js";
import { get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { counted } from "../../lib/format.js";
import { csvButton, loadSeries, rangeChooser, zoom } from "../../lib/history.js";
import { now } from "../../lib/state.js";
import * as ui from "../../lib/widgets.js";
import { isSeriesOf } from "./readings.js";

const DAY_MS = 86_400_000;
const PLOTS_SHOWN = 6;
const FIELDS_ASKED = 12;

/** With more series than one answer holds, the node's choice by the alphabet may lack the best ones. */
export async function loadPlots(thing, params, previous) {
  const subject = { device: thing.name };
  const history = await loadSeries(subject, params, previous);
  if (history.more === 0 || params.plots || thing.readings.length === 0) return history;
  const span = { since: history.since_ms, until: history.until_ms };
  const { fields } = await get("history/fields", { ...subject, ...span });
  const ranked = thing.readings.flatMap((one) => fields.filter((it) => isSeriesOf(it, one)));
  const field = [...new Set(ranked.map((it) => it.field))].slice(0, FIELDS_ASKED);
  if (field.length === 0) return history;
  const chosen = await loadSeries({ ...subject, field }, span);
  return { ...chosen, more: 0, others: fields.length - chosen.series.length };
}

export function plots(thing, history, params) {
  if (!history.series) {
    const note = history.problem;
    const day = { since_ms: now() - DAY_MS, until_ms: now(), series: [], note };
    return ui.card("History", timeline(day, healthSpans(thing, now())));
  }
  const kept = history.nodes.length > 0 && h("small", {}, `kept at ${history.nodes.join(", ")}`);
  const span = { since: history.since_ms, until: params.until };
  const tools = ui.row(
    rangeChooser("device", params, history),
    csvButton("CSV", { device: thing.name, ...span }),
  );
  const spans = healthSpans(thing, history.until_ms);
  const all = withoutCopies(thing, history.series).map((one) => described(one, thing, spans));
  const series = params.plots ? all : chosen(all);
  const hidden = all.length - series.length + (history.others ?? 0);
  const topic = thing.readings.find((one) => one.topic)?.topic;
  const toggled = { ...params, plots: params.plots ? null : "all" };
  const text = params.plots ? "Fewer plots" : `${counted(hidden, "more plot")}`;
  return ui.cardWith(
    ["History ", kept],
    tools,
    timeline({ ...history, series }, spans, zoom("device", params)),
    all.length === 0 && topic && ui.hint(unrecorded(topic)),
    (params.plots || hidden > 0) && h("p", {}, ui.link(text, "device", toggled)),
  );
}

function unrecorded(topic) {
  return `The history has no values of this device in this time. This device sends on ${topic}; history.topics needs that topic, or "$devices".`;
}

/** The shadow of a hardware device repeats the values of its topics. */
function withoutCopies({ protocol }, series) {
  const isCopy = ({ topic }) => protocol === "hardware" && topic.startsWith("$aws/");
  return series.every(isCopy) ? series : series.filter((one) => !isCopy(one));
}

function described(series, { readings, pace_s, limit }, spans) {
  const place = readings.findIndex((one) => isSeriesOf(series, one));
  const { title, name, unit, diagnostic } = readings[place] ?? {};
  // Of a device that reports changes, silence is no gap while the device is ok.
  const isIrregular = !pace_s || limit === "default";
  const isAway = (fromMs, toMs) =>
    spans.some((it) => it.health === "down" && it.sinceMs < toMs && it.untilMs > fromMs);
  const lines = [];
  for (const run of series.lines) {
    const last = lines.at(-1);
    if (last && isIrregular && !isAway(last.at(-1)[0], run[0][0])) last.push(...run);
    else lines.push([...run]);
  }
  const isOwn = series.topic.startsWith("$aws/") || readings.length === 0;
  const isMinor = !isOwn && (place < 0 || diagnostic);
  return { ...series, lines, title: title ?? name, unit, isMinor, place: isOwn ? 1e9 : place };
}

/** A shadow's values stay, because a desired value is often constant. */
function chosen(all) {
  const isOfShadow = ({ topic }) => topic.startsWith("$aws/");
  const own = all.filter((one) => !isOfShadow(one));
  const major = own.filter(({ isMinor }) => !isMinor).sort((a, b) => a.place - b.place);
  const moving = major.filter(({ min, max }) => min < max);
  const best = [moving, major, own].find((some) => some.length > 0) ?? [];
  return [...best.slice(0, PLOTS_SHOWN), ...all.filter(isOfShadow)];
}
