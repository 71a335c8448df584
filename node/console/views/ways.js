// A message's way: its steps from the publisher over disks and links to the subscribers.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, duration, exactTime, seconds } from "../lib/format.js";
import { button, checkbox, form, input } from "../lib/forms.js";
import { go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";
import { hasSites } from "../overview.js";

export const RELOAD_S = 2;

const STEPS = { accept: "Publisher", store: "Disk", forward: "Link", deliver: "Subscriber" };
const TONES = { accept: "accent", store: "second", forward: "accent", deliver: "good" };

// Newer messages soon push the chosen one out of the node's answer.
let shown = [];

export async function load({ topic, failed, id }, previous) {
  const answer = await get("ways", { topic, failed, limit: 50 });
  const wanted = id ?? previous?.chosen?.id ?? answer.ways[0]?.id;
  const isWanted = (way) => way.id === wanted;
  const chosen = answer.ways.find(isWanted) ?? (await completed(shown.find(isWanted)));
  shown = [...answer.ways, chosen].filter(Boolean);
  return { ...answer, chosen };
}

export function render({ ways, watch, unanswered, chosen }, params) {
  return [
    ui.unanswered(unanswered),
    chosen && ui.card(chosen.topic || "Several messages", summary(chosen), waterfall(chosen)),
    ui.card(
      "Recorded messages",
      search(params),
      recorder(watch, params),
      hasSites() &&
        ui.hint(
          "The refusals at sites are not listed. ",
          ui.code("outpost why CLIENT --site NAME"),
          " has them.",
        ),
      list(ways, chosen, params),
    ),
  ];
}

async function completed(way) {
  if (!way?.spans.some((span) => span.outcome === "pending")) return way;
  const { ways } = await get("ways", { trace_id: way.trace_id });
  return ways.find(({ id }) => id === way.id) ?? way;
}

function search({ topic, failed }) {
  return form(
    "Show",
    (values) => go("ways", values),
    input("Topic filter", "topic", { value: topic, placeholder: "#" }),
    checkbox("Only refused or dropped", "failed", failed),
  );
}

function recorder(watch, { topic = "#" }) {
  const record = (for_s) => () => post("ways/watch", { topic, for_s });
  const toggle = watch
    ? button("Stop", record(0))
    : button(`Record ${topic} for a minute`, record(60));
  const text = watch
    ? `All nodes record samples of ${watch.topic} for another ${seconds(watch.left_s)}.`
    : "Samples of refused and dropped messages are always recorded.";
  return ui.row(hasRole("operator") && toggle, ui.muted(text));
}

function startTime(way) {
  return exactTime(Math.floor(way.start_us / 1e3));
}

function list(ways, chosen, params) {
  return ui.table("recorded messages", ways, {
    Time: (way) => ui.link(startTime(way), "ways", { ...params, id: way.id }, way === chosen),
    Topic: (way) => ui.code(way.topic),
    Nodes: (way) => [...new Set(way.spans.map((span) => span.node))].join(" → "),
    Outcome: (way) => ui.badge(way.outcome),
    Duration: ui.numeric((way) => duration(way.duration_us / 1e3)),
  });
}

function summary(way) {
  return ui.facts({
    Outcome: ui.badge(way.outcome),
    Published: startTime(way),
    Duration: duration(way.duration_us / 1e3),
    QoS: way.qos,
    Payload: bytes(way.payload_bytes),
    "Trace id": ui.code(way.trace_id),
  });
}

function waterfall(way) {
  const steps = way.spans.map((span) => step(span, way));
  return h("ol.waterfall", {}, steps);
}

function step(span, way) {
  const isOk = span.outcome === "ok";
  const name = span.name === "accept" && span.peer ? "Node" : STEPS[span.name];
  const cause = [span.reason, span.rule].filter(Boolean).join(": ");
  return h(
    "li",
    { class: isOk ? TONES[span.name] : ui.toneOf(span.outcome) },
    h("p", {}, h("b", {}, name), " ", ui.muted(place(span))),
    h("div.track", {}, h("div.bar", { style: extent(span, way) })),
    h("p.numeric", {}, duration(span.duration_us / 1e3)),
    !isOk && h("p.cause", {}, ui.badge(span.outcome), ` at ${span.node} `, ui.code(cause)),
  );
}

function place({ name, node, peer, client_id }) {
  if (peer) return name === "forward" ? `${node} → ${peer}` : node;
  return client_id ? `${client_id} at ${node}` : `at ${node}`;
}

// Each node has its own clock, so a span may seem to lie outside of its way.
function extent(span, way) {
  const share = (us) => Math.min(Math.max((100 * us) / (way.duration_us || 1), 0), 100);
  const width = Math.max(share(span.duration_us), 0.5);
  const left = Math.min(share(span.start_us - way.start_us), 100 - width);
  return { "margin-left": `${left}%`, width: `${width}%` };
}
