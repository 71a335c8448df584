// The outputs and the failing resources of a hardware device.

import { post } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { reading, time } from "../../lib/format.js";
import { dangerButton, run, toggle } from "../../lib/forms.js";
import { hasRole, now } from "../../lib/state.js";
import * as ui from "../../lib/widgets.js";

export const PROTOCOLS = {
  mqtt: "MQTT",
  "mqtt-sn": "MQTT-SN",
  coap: "CoAP",
  lwm2m: "LwM2M",
  heartbeat: "heartbeat",
  http: "HTTP",
  hardware: "wired",
  topic: "watched by topic",
  shadow: "shadow",
};

/** A command counts as waiting until the value changes, or for this long. */
const COMMAND_MS = 30_000;

/** The last command for each topic. Only a new value confirms a command. */
const commands = new Map();

/** The name of a hardware device in the fleet. */
export function thingOf(node, { name }) {
  return `${node}:${name}`.replace(/[^\w:-]/gu, "_");
}

/** The two values of a switch, the one for on first. Null for any other value. */
export function positions(value) {
  const all = [
    [true, false],
    ["on", "off"],
    ["ON", "OFF"],
    ["On", "Off"],
  ];
  return all.find((pair) => pair.some((one) => one === value)) ?? null;
}

/** One line of the card Controls. `send` gets the text of the field, or the position of the switch. */
export function control(name, value, remark, isWaiting, send) {
  const pair = positions(value);
  const text = typeof value === "string" ? value : (JSON.stringify(value) ?? "");
  const onsubmit = (event) => {
    event.preventDefault();
    const form = event.target;
    run(form, async () => {
      await send(form.elements.value.value);
      // The field follows the device again.
      form.querySelector("button").focus();
    });
  };
  const field = h("input", {
    name: "value",
    value: text,
    "aria-label": name,
    autocomplete: "off",
    autocapitalize: "off",
    enterkeyhint: "send",
  });
  const editor = pair
    ? toggle(name, value === pair[0], (isOn) => send(String(pair[isOn ? 0 : 1])))
    : h("form", { onsubmit }, field, h("button", { "aria-label": `Set ${name}` }, "Set"));
  return h(
    "div.control",
    { key: name, class: isWaiting && "warn waiting" },
    h("p", {}, name, h("small", {}, remark)),
    hasRole("operator") ? editor : ui.code(text),
  );
}

export function outputs(unit, shadow, node) {
  const notes = shadow?.state.reported?.unconfirmed;
  const writable = unit.resources.filter(({ writable }) => writable);
  return writable.flatMap((resource) => [
    output(resource, notes?.[resource.name]),
    holder(`${unit.name}/${resource.name}`, resource, node),
  ]);
}

/** The rule or actor that holds an output, and the way back from hand. */
function holder(name, { holder: rule, hand, wanted }, node) {
  if (!rule) return null;
  const actor = rule.match(/^\$actor\/(.*)/)?.[1];
  const link = actor ?? ui.link(rule, "rules", { name: rule });
  const key = `${name} holder`;
  if (!hand) return h("p.holder", { key }, "Held by ", link, ". Setting it takes it in hand.");
  const wants = wanted == null ? "" : ` wants ${reading(wanted)}`;
  const giveBack = dangerButton("Give back", `Give ${name} back to ${rule}? It may start.`, () =>
    post("cluster/hardware/auto", { node, output: name }),
  );
  const kind = actor ? "Actor" : "Rule";
  const text = [`In hand, because ${hand}. ${kind} `, link, `${wants || " holds it"}. `];
  return h("p.holder.warn", { key }, text, hasRole("operator") && giveBack);
}

/** The switch of a device that has one output, for its row in the list. */
export function mainSwitch(unit) {
  const [only, ...others] = unit?.resources.filter(({ writable }) => writable) ?? [];
  const pair = only && others.length === 0 && hasRole("operator") && positions(only.value);
  if (!pair) return null;
  return toggle(unit.name, only.value === pair[0], (isOn) =>
    command(only, String(pair[isOn ? 0 : 1])),
  );
}

/** The resources without a value, and those that lack their desired value. */
export function failingResources(unit, shadow) {
  const notes = shadow?.state.reported?.unconfirmed;
  const failing = (unit?.resources ?? []).flatMap(({ name, error, hand, problem }) => {
    const note = notes?.[name];
    const missed = note?.state === "failed" && `${desiredRemark(note)}: ${note.cause}`;
    return [error, missed || (!hand && problem)].filter(Boolean).map((error) => ({ name, error }));
  });
  const line = ({ name, error }) => h("li", {}, h("b", {}, name), `: ${error}`);
  return (
    failing.length > 0 &&
    h("ul.banner.warn.failing", { "aria-label": "Failing registers" }, failing.map(line))
  );
}

function desiredRemark({ value, state }) {
  return `desired ${value} ${state === "failed" ? "has failed" : "is not confirmed yet"}`;
}

function output(resource, note) {
  const { name, value, unit, topic } = resource;
  const sent = commands.get(topic);
  const isWaiting =
    sent?.before === value && sent.text !== String(value) && now() - sent.atMs < COMMAND_MS;
  if (!isWaiting) commands.delete(topic);
  const remark = isWaiting
    ? `waiting for ${sent.text} since ${time(sent.atMs)}`
    : value == null
      ? "no value yet"
      : `is ${reading(value)} ${unit}`;
  const remarks = note ? `${remark.trim()}; ${desiredRemark(note)}` : remark;
  const send = (text) => command(resource, text);
  return control(name, value ?? "", remarks, isWaiting || Boolean(note), send);
}

async function command({ topic, value }, text) {
  await post("publish", { topic: `${topic}/set`, qos: 1 }, text);
  commands.set(topic, { text, before: value, atMs: now() });
}
