// Health and values on one time axis. The labels are HTML, so they keep their size.

import { h } from "../lib/dom.js";
import {
  brief,
  day,
  minute,
  moment,
  number,
  reading,
  span,
  sum,
  time,
  words,
} from "../lib/format.js";
import { update } from "../lib/state.js";
import * as ui from "../lib/widgets.js";
import { STATES } from "./health.js";
import { curves, pointAt, scale, valueTicks } from "./plot.js";

const DAY_MS = 86_400_000;
const TICKS_MS = [0.25, 0.5, 1, 2, 5, 10, 30, 60, 240, 1_440, 61 * 1_440].map(
  (minutes) => minutes * 60_000,
);
const TICKS_MAX = 7;
/** A shorter drag, in percent of the axis, is a click. */
const DRAG_MIN = 3;
const KEY_STEPS = { ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -100, End: 100 };

/** The place of the pointer on the axis, from 0 to 100. @type {number | null} */
let cursor = null;

/** The place at which a drag has begun. @type {number | null} */
let anchor = null;

/**
 * `history` is the answer of `/api/v1/history/series`. `spans` are the states of a device.
 * `onzoom` gets the start and the end of a span that the pointer has been dragged over.
 */
export function timeline(history, spans, onzoom) {
  const {
    since_ms: sinceMs,
    until_ms: untilMs,
    step_ms: stepMs,
    series,
    gaps = [],
    more,
  } = history;
  const clipped = (one) => ({ ...one, sinceMs: Math.max(one.sinceMs, sinceMs) });
  const axis = {
    x: scale(sinceMs, untilMs),
    ticks: timeTicks(sinceMs, untilMs),
    spans: (spans ?? []).map(clipped).filter((one) => one.untilMs > one.sinceMs),
    cursorMs: cursor === null ? null : sinceMs + ((untilMs - sinceMs) * cursor) / 100,
    untilMs,
    stepMs,
  };
  const label = ([ms, text]) => h("span", { style: { left: `${axis.x(ms)}%` } }, text);
  const gap = ({ since_ms, until_ms, node, cause }) =>
    ui.hint(
      `The history of ${node} has a gap from ${brief(since_ms)} to ${brief(until_ms)}: ${words(cause)}.`,
    );
  const shownPanels = panels(series, !spans);
  const digits = shownPanels.flatMap(({ all }) => valueTicks(all).map(([, text]) => text.length));
  const onpointerdown = (event) => {
    onpointermove(event);
    anchor = onzoom && event.button === 0 ? cursor : null;
  };
  const onpointerup = () => {
    const ends = dragged();
    anchor = null;
    if (ends) onzoom(...ends.map((place) => sinceMs + ((untilMs - sinceMs) * place) / 100));
  };
  // A finger leaves the screen after each tap, and the values stay.
  const onpointerleave = ({ pointerType }) => {
    anchor = null;
    if (pointerType !== "touch") point(null);
  };
  const attributes = {
    style: { "--digits": Math.max(0, ...digits) },
    tabindex: 0,
    role: "group",
    "aria-label": "Plots. The arrow keys show the values at one time.",
    onkeydown,
    onpointermove,
    onpointerdown,
    onpointerup,
    onpointerleave,
    onblur: () => point(null),
  };
  return [
    h(
      "div.timeline",
      attributes,
      spans && healthBand(axis),
      shownPanels.map((panel, index) => plot(panel, index, axis)),
      h("div.times", { "aria-hidden": "true" }, axis.ticks.map(label)),
    ),
    history.note && ui.empty(history.note),
    more > 0 && ui.hint(`${number(more)} more values are not shown.`),
    gaps.slice(-3).map(gap),
    ui.unanswered(history.unanswered ?? []),
  ];
}

function point(place) {
  if (place === cursor) return;
  cursor = place === null ? null : Math.min(100, Math.max(0, place));
  // A drawing that removes the focused element sends `blur` while it runs.
  queueMicrotask(update);
}

/** Both ends of the present drag, the earlier one first. */
function dragged() {
  if (anchor === null || cursor === null || Math.abs(cursor - anchor) < DRAG_MIN) return null;
  return [Math.min(anchor, cursor), Math.max(anchor, cursor)];
}

function selection() {
  const [from, to] = dragged() ?? [0, 0];
  return (
    to > from && h("span.shade.selected", { style: { left: `${from}%`, width: `${to - from}%` } })
  );
}

function onkeydown(event) {
  if (event.key === "Escape") point(null);
  if (!Object.hasOwn(KEY_STEPS, event.key)) return;
  event.preventDefault();
  point((cursor ?? 100) + KEY_STEPS[event.key]);
}

function onpointermove({ currentTarget, clientX }) {
  const { left, width } = currentTarget.querySelector(".times").getBoundingClientRect();
  point((100 * (clientX - left)) / width);
}

/** Pairs of time and label, at round local times. */
function timeTicks(sinceMs, untilMs) {
  const step =
    TICKS_MS.find((step) => (untilMs - sinceMs) / step <= TICKS_MAX) ?? untilMs - sinceMs;
  const offset = new Date(untilMs).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (let ms = Math.ceil((sinceMs - offset) / step) * step + offset; ms < untilMs; ms += step) {
    // At noon, because summer time moves midnight into the day before.
    ticks.push([ms, step >= DAY_MS ? day(ms + DAY_MS / 2) : step < 60_000 ? time(ms) : minute(ms)]);
  }
  // A label at the very edge would be cut.
  const marginMs = (untilMs - sinceMs) / 20;
  return ticks.filter(([ms]) => ms > sinceMs + marginMs && ms < untilMs - marginMs);
}

function across({ sinceMs, untilMs }, x) {
  return { left: `${x(sinceMs)}%`, width: `${x(untilMs) - x(sinceMs)}%` };
}

function healthBand({ spans, x, cursorMs }) {
  const lengthOf = (spans) => sum(spans.map((one) => one.untilMs - one.sinceMs));
  const [okMs, knownMs] = [spans.filter((one) => one.health === "ok"), spans].map(lengthOf);
  const share = knownMs > 0 && `OK ${Math.floor((100 * okMs) / knownMs)} % of ${span(knownMs)}`;
  const pointed = spans.find((one) => cursorMs >= one.sinceMs && cursorMs <= one.untilMs);
  const text = pointed && [STATES[pointed.health], pointed.text].filter(Boolean).join(": ");
  const piece = (one) => h("span", { class: `is-${one.health}`, style: across(one, x) });
  return h(
    "div.panel",
    {},
    h("p", {}, h("b", {}, "Health"), h("small", {}, text || share)),
    h("div.health-band", {}, spans.map(piece)),
  );
}

/** A desired value shares the panel of its reported value. Such panels come first, and flags last. */
function panels(series, hasTopics) {
  const byName = new Map();
  for (const one of series.filter(({ lines }) => lines.length > 0)) {
    const [, section, key] = (one.held && one.field.match(/^(reported|desired)\.(.*)$/s)) || [];
    const raw = one.field === "value" ? one.topic.split("/").at(-1) : one.field;
    const name = key ?? one.title ?? raw;
    const id = JSON.stringify([one.topic, key ?? one.field]);
    if (!byName.has(id)) byName.set(id, { name, topic: one.topic, all: [] });
    byName.get(id).all.push({ ...one, isDesired: section === "desired" });
  }
  const all = [...byName.values()];
  const hasTwin = (panel) => all.some((other) => other !== panel && other.name === panel.name);
  const isFlag = (panel) => panel.all[0].kind === "flag";
  const rank = (panel) =>
    isFlag(panel) ? 2 : panel.all.some(({ isDesired }) => isDesired) ? 0 : 1;
  all.sort((a, b) => rank(a) - rank(b));
  return all.map((panel) => ({ ...panel, topic: (hasTopics || hasTwin(panel)) && panel.topic }));
}

function plot({ name, topic, all }, index, axis) {
  const { x, untilMs } = axis;
  const main = all.find(({ isDesired }) => !isDesired) ?? all[0];
  const ticks = valueTicks(all);
  const y = (value) => 100 - scale(ticks[2][0], ticks[0][0])(value);
  const figures = ["min", "mean", "max"]
    .filter((figure) => main[figure] !== undefined)
    .map((figure) => `${figure} ${reading(main[figure])}`)
    .join(" · ");
  const legend = all.map(({ isDesired }) =>
    isDesired ? h("span.key.desired", {}, "desired") : h("span.key", {}, "reported"),
  );
  const remark = all.some(({ isDesired }) => isDesired) ? legend : main.kind !== "flag" && figures;
  const grid = `M0 0H100M0 50H100M0 100H100${axis.ticks.map(([ms]) => `M${x(ms)} 0V100`).join("")}`;
  const failures = axis.spans.filter(({ health }) => health === "down" || health === "degraded");
  const shade = (one) => h("span.shade", { class: `is-${one.health}`, style: across(one, x) });
  const picture = h(
    "svg",
    {
      viewBox: "0 0 100 100",
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": `${name}: ${figures}`,
    },
    h("path.grid", { d: grid }),
    all.map((series) => h("g", {}, curves(series, x, y, untilMs))),
  );
  return h(
    "div.panel",
    { class: index % 3 === 2 ? "second" : "accent" },
    h(
      "p",
      {},
      h("b", {}, name),
      h("strong", {}, shown(main, main.last)),
      ui.muted(topic),
      h("small", {}, remark),
    ),
    h(
      "div.axis.values",
      { "aria-hidden": "true" },
      ticks.map(([, text]) => h("span", {}, text)),
    ),
    h(
      "div.canvas",
      { class: main.kind },
      failures.map(shade),
      selection(),
      picture,
      crosshair(main, y, axis),
    ),
  );
}

function shown({ kind, unit = "" }, value) {
  return kind === "flag" ? (value >= 0.5 ? "on" : "off") : `${reading(value, 5)} ${unit}`.trim();
}

function crosshair(series, y, { x, cursorMs, stepMs }) {
  if (cursorMs === null) return null;
  const found = pointAt(series, cursorMs, stepMs);
  const ms = found && !series.held ? found[0] : cursorMs;
  const when = stepMs < 60_000 ? time(ms) : moment(ms);
  return h(
    "div.crosshair",
    { class: x(ms) > 50 && "late", style: { left: `${x(ms)}%` } },
    found && h("i", { style: { top: `${y(found[2])}%` } }),
    h("p", {}, ui.muted(when), " ", h("b", {}, found ? shown(series, found[2]) : "no value")),
  );
}
