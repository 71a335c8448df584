// The first tab of a device: the verdict with its remedy, the plots, the controls and the events.

import { shape, STATE_TONES, stateLabel } from "../../drawings/health.js";
import { get, optional, post } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { ago, minute, number, reading, seconds } from "../../lib/format.js";
import { button, dangerButton, primaryButton } from "../../lib/forms.js";
import { hasRole, now } from "../../lib/state.js";
import * as ui from "../../lib/widgets.js";
import { disconnect } from "../client.js";
import { shadowRequest } from "../shadows.js";
import { devicePath } from "./add.js";
import { limitSilence, resume } from "./changes.js";
import { controls, desire, unapplied } from "./controls.js";
import { eventList, loadEvents, rejectedCommands } from "./events.js";
import { failingResources, thingOf } from "./outputs.js";
import { loadPlots, plots } from "./plots.js";
import { readingsCard } from "./readings.js";

const EVENTS_SHOWN = 6;

export async function load(thing, params, previous) {
  const { name, node } = thing;
  const [history, shadow, hardware, events] = await Promise.all([
    loadPlots(thing, params, previous?.history).catch(withoutSeries),
    thing.has_shadow && shadowRequest("GET", { thing: name, name: null }).catch(optional),
    thing.protocol === "hardware" && get("cluster/hardware", { node }).catch(optional),
    loadEvents(thing),
  ]);
  const unit = (hardware?.devices ?? []).find((unit) => thingOf(node, unit) === name);
  const others = [...events.others, ...(await rejectedCommands(unit, node))];
  return { history, shadow: shadow || null, unit, rules: events.rules, others };
}

export function render(thing, { history, shadow, unit, rules, others }, params) {
  const { name } = thing;
  const toggled = { ...params, events: params.events ? null : "all" };
  const events = ui.cardWith(
    "What happened",
    ui.link(params.events ? "Fewer events" : "All events", "device", toggled),
    eventList(thing, others, params.events ? Infinity : EVENTS_SHOWN),
  );
  const facts = thing.facts.map((fact) => [fact.name, fact.text]);
  if (thing.title) facts.unshift(["Name", name]);
  const children = thing.children > 0 && [
    "Devices",
    ui.link(`${number(thing.children)} behind it`, "devices", { parent: name }),
  ];
  return [
    verdict(thing, shadow, unit),
    failingResources(unit, shadow),
    readingsCard(thing),
    h(
      "div.overview",
      {},
      controls(thing, shadow, unit),
      ui.stack(plots(thing, history, params), events),
      ui.stack(
        ui.card("Supervision", supervision(thing, rules)),
        (facts.length > 0 || children) && ui.card("Details", ui.pairs([...facts, children])),
      ),
    ),
  ];
}

function withoutSeries(error) {
  if (!error.status) throw error;
  return { problem: error.message };
}

function verdict(thing, shadow, unit) {
  const { health, verdict, remedy, next_attempt_ms: nextMs } = thing;
  const step = thing.unsupervised ? ["A limit of silence makes it supervised"] : [];
  const spots = [...thing.blind_spots, ...step].map((text) => h("p", {}, `${text}.`));
  const repeat = nextMs > now() && ` The alarm repeats at ${minute(nextMs)}.`;
  return h(
    "section.banner.judgement",
    { class: STATE_TONES[health] ?? "neutral", "aria-label": "Verdict" },
    shape(health),
    h("div", {}, h("b", {}, verdict), h("p", {}, remedy, repeat), spots),
    hasRole("operator") && ui.row(remedies(thing, shadow, unit)),
  );
}

function remedies(
  { name, cause, node, parent, connected, client_ids: [id], waiting },
  shadow,
  unit,
) {
  const kick =
    connected && id && dangerButton("Disconnect", `Disconnect ${id}?`, () => disconnect(id, node));
  switch (cause) {
    case "stuck": {
      // The banner of the failing outputs has the cause.
      if (unit && waiting.length === 0) return null;
      const withdraw = async () => {
        for (const path of unapplied(shadow)) await desire(name, path, "null");
      };
      const resend = async () => {
        const { sent } = await post("shadow/resend", { thing: name });
        return sent
          ? `The desired values are sent to ${name} again.`
          : `${name} has applied all values.`;
      };
      const only = waiting.length === 1 && reading(waiting[0].desired, 15);
      return [
        button(`Withdraw ${only && only.length <= 12 ? only : "them"}`, withdraw),
        primaryButton("Send again", resend),
      ];
    }
    case "silent":
      return kick;
    case "flapping":
    case "lost":
      return ui.link("See its connection", "device", { name, tab: "connection" });
    case "update_failed":
      return ui.link("See its updates", "device", { name, tab: "updates" });
    case "parent":
      return ui.link("See its parent", "device", { name: parent });
    case "quarantined":
      return (
        unit &&
        primaryButton("Retry now", () => post("cluster/hardware/retry", { node, name: unit.name }))
      );
    case "paused":
      return primaryButton("Resume alarms", () => resume([name]));
    case "disabled":
      return hasRole("admin") && primaryButton("Enable", () => post(devicePath(name, "/enable")));
    default:
      return null;
  }
}

function supervision(thing, rules) {
  const { pace_s, limit, parent, parent_health } = thing;
  const pace = pace_s ? `every ${seconds(Math.max(pace_s, 1))}, learned` : "none known";
  const length = thing.silent_after_s ? seconds(thing.silent_after_s) : "no limit";
  const silentAfter = limit === "driver" ? "its driver decides" : `${length}, ${limit}`;
  const change = hasRole("operator") && [
    " · ",
    button("change", () => limitSilence(thing), {
      class: "link",
      "aria-label": "change the limit of silence",
    }),
  ];
  return ui.pairs([
    ["Last message", ago(thing.last_message_ms, now())],
    ["Usual interval", pace],
    ["Silent after", [silentAfter, change]],
    ["Reconnects", `${number(thing.breaks)} in 10 minutes`],
    [
      "Parent",
      parent && [
        ui.link(thing.parent_title ?? parent, "device", { name: parent }),
        " ",
        parent_health && stateLabel(parent_health),
      ],
    ],
    ["Given up", thing.given_up.length > 0 && linked(thing.given_up, "device")],
    ["Rules", rules.length > 0 ? linked(rules, "rules") : "none reacts to health"],
  ]);
}

function linked(names, view) {
  return names.map((name, index) => [index > 0 && ", ", ui.link(name, view, { name })]);
}
