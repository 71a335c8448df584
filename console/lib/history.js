// The node's history of messages: ranges of time, series for plots, and CSV files.

import { get } from "./api.js";
import { button } from "./forms.js";
import { query } from "./route.js";
import { link, links } from "./widgets.js";

const MINUTE_MS = 60_000;
const RANGES = { "5m": "5 min", "1h": "1 h", "6h": "6 h", "24h": "24 h", "7d": "7 d", "1y": "1 y" };
const USUAL_RANGE = "6h";

/**
 * The series of a topic filter or of a device, with their `range`. Without a chosen range, young
 * data gets a short one, in which the first values are more than a dot.
 */
export async function loadSeries(subject, chosen, previous) {
  const read = async (range) => {
    const answer = await get("history/series", { ...subject, since: range, points: 360 });
    return { ...answer, range, series: answer.series.map(withNumbers) };
  };
  if (chosen) return read(chosen);
  const first = previous?.firstMs ? previous : await read(USUAL_RANGE);
  const firstMs = first.firstMs ?? startOf(first.series);
  const ageMs = first.until_ms - (firstMs ?? 0);
  const range = ageMs < 5 * MINUTE_MS ? "5m" : ageMs < 60 * MINUTE_MS ? "1h" : USUAL_RANGE;
  const isRead = first !== previous && range === USUAL_RANGE;
  return { ...(isRead ? first : await read(range)), firstMs };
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

export function rangeChooser(view, params, current) {
  const choice = ([range, text]) => link(text, view, { ...params, range }, range === current);
  return links("segments", "Range of time", Object.entries(RANGES).map(choice));
}

export function csvButton(text, params) {
  return button(text, () => download(`api/v1/history/csv${query(params)}`, "history.csv"));
}

export function download(href, name) {
  Object.assign(document.createElement("a"), { href, download: name }).click();
}
