// Bridges and hardware: this node's links to other brokers, and the devices on its ports.

import { absent, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, duration, number, seconds } from "../lib/format.js";
import * as ui from "../lib/widgets.js";

export async function load() {
  // A build without hardware lacks that route.
  const [{ bridges }, hardware] = await Promise.all([get("bridges"), get("hardware").catch(absent)]);
  return { bridges, devices: hardware?.devices ?? [] };
}

export function render({ bridges, devices }) {
  return [
    gallery("Bridges", bridges.map(bridge), "[[bridge]]"),
    gallery("Hardware", devices.map(device), "[[hardware.device]]"),
  ];
}

function gallery(title, items, section) {
  const none = ui.empty("The configuration has no ", ui.code(section), ".");
  return ui.card(title, items.length > 0 ? h("div.gallery", {}, items) : none);
}

function item({ name, state }, subtitle, cause, facts) {
  return h(
    "article",
    {},
    h("div", {}, h("h3", {}, name, ui.badge(state)), h("small", {}, subtitle)),
    ui.facts(facts),
    cause && ui.banner("warn", cause),
  );
}

function bridge(link) {
  const cause = link.problem ?? (link.last_error && `Last error: ${link.last_error}`);
  return item(link, link.address, cause, {
    Backlog: `${number(link.queued)} (${bytes(link.queued_bytes)})`,
    Oldest: duration(link.oldest_ms),
    Acknowledged: number(link.acked),
    Received: number(link.received),
    "Connected for": seconds(link.connected_s),
    "Next attempt in": duration(link.next_attempt_ms),
  });
}

function device(unit) {
  const readings = unit.resources.map((resource) => [resource.name, reading(resource)]);
  const subtitle = [unit.driver, unit.port].filter(Boolean).join(" on ");
  return item(unit, subtitle, unit.cause, Object.fromEntries(readings));
}

function reading({ value, unit }) {
  if (value == null) return null;
  return [h("strong", {}, typeof value === "string" ? value : JSON.stringify(value)), " ", unit];
}
