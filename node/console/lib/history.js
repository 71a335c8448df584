// The node's history of messages: ranges of time, series for plots, and CSV files.

import { get } from "./api.js";
import { ask } from "./dialog.js";
import { button, input } from "./forms.js";
import { go, query } from "./route.js";
import { hasRole, now } from "./state.js";
import { link, links } from "./widgets.js";

const RANGES = { "": "Auto", "1h": "1 h", "6h": "6 h", "24h": "24 h", "7d": "7 d", "1y": "1 y" };
const AUTO_MS_MIN = 60_000;
const AUTO_MS_MAX = 6 * 3_600_000;

/**
 * The series of a topic filter or of a device. Without a chosen range they cover six hours, or
 * begin with younger data, so that the first values are more than a dot.
 */
export async function loadSeries(subject, params, previous) {
  const { range = params.since, until } = params;
  const read = async (since) => {
    const answer = await get("history/series", { ...subject, since, until, points: 360 });
    return { ...answer, series: answer.series.map(withNumbers) };
  };
  if (range) return read(range);
  const before = previous?.series ? previous : await read(`${AUTO_MS_MAX / 1_000}s`);
  const ageMs = before.until_ms - (startOf(before.series) ?? 0);
  const spanMs = Math.min(Math.max(ageMs + before.step_ms, AUTO_MS_MIN), AUTO_MS_MAX);
  return spanMs === AUTO_MS_MAX && before !== previous ? before : read(before.until_ms - spanMs);
}

/** The time of the oldest point. */
export function startOf(series) {
  const starts = series.flatMap(({ lines }) => lines[0]?.[0][0] ?? []);
  return starts.length > 0 ? Math.min(...starts) : null;
}

/** The API's reader keeps the digits of large whole numbers as text. */
export function withNumbers(series) {
  const plain = (value) => (value?.rawJSON ? Number(value.rawJSON) : value);
  const figures = ["min", "mean", "max", "last"].map((name) => [name, plain(series[name])]);
  const lines = series.lines.map((run) => run.map((point) => point.map(plain)));
  return { ...series, ...Object.fromEntries(figures), lines };
}

/** `shown` has the span of the present plots. */
export function rangeChooser(view, params, shown) {
  const current = params.since ? null : (params.range ?? "");
  const choice = ([range, text]) =>
    link(text, view, { ...params, range, since: null, until: null }, range === current);
  const { since_ms: sinceMs, until_ms: untilMs } = shown;
  const [show, spanMs] = [zoom(view, params), untilMs - sinceMs];
  const wider = () => show(Math.max(0, sinceMs - spanMs), Math.min(untilMs + spanMs, now()));
  return [
    links("segments", "Range of time", Object.entries(RANGES).map(choice)),
    button("Dates", () => askDates(sinceMs, untilMs, show)),
    params.since && button("Zoom out", wider),
  ];
}

/** A function that shows a fixed span of time. */
export function zoom(view, params) {
  return (sinceMs, untilMs) =>
    go(view, { ...params, range: null, since: Math.floor(sinceMs), until: Math.ceil(untilMs) });
}

function askDates(sinceMs, untilMs, show) {
  const field = (label, name, ms) => {
    const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
    const value = local.toISOString().slice(0, 16);
    return input(label, name, { type: "datetime-local", required: true, value });
  };
  const submit = ({ since, until }) => {
    if (since >= until) throw new Error("The end must be later than the start.");
    show(Date.parse(since), Date.parse(until));
  };
  const fields = [field("From", "since", sinceMs), field("Until", "until", untilMs + 60_000)];
  ask("Range of dates", "Show", submit, fields);
}

/** The file has the messages themselves, which a viewer does not get. */
export function csvButton(text, params) {
  return (
    hasRole("operator") &&
    button(text, () => download(`api/v1/history/csv${query(params)}`, "history.csv"))
  );
}

export function download(href, name) {
  Object.assign(document.createElement("a"), { href, download: name }).click();
}
