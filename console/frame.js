// The parts around every view: navigation, the cluster's condition, notices.

import { h } from "./lib/dom.js";
import { counted, sum, time } from "./lib/format.js";
import { button } from "./lib/forms.js";
import { state, update } from "./lib/state.js";
import { badge, banner, empty, link, muted } from "./lib/widgets.js";
import { TITLES } from "./page.js";
import { signOut } from "./session.js";

export function frame(page) {
  const problem = state.isLive ? page.error : outage();
  const content = state.cluster && page.content?.();
  const view = { key: page.name, "data-view": content ? page.name : null };
  const main = h(
    "main",
    { class: (state.isPaused || !state.isLive) && "still" },
    heading(page),
    h("div", { role: "alert" }, problem && banner("bad", problem)),
    h("div.stack", view, content ?? (!problem && empty("Loading…"))),
    h("div.notice", { role: "status" }, state.notice && notice(state.notice)),
  );
  return h("div.frame", {}, sidebar(page), main);
}

function sidebar(page) {
  const { name, role } = state.session;
  const entry = ([view, title]) => link(title, view, {}, view === page.name);
  return h(
    "header.sidebar",
    {},
    h("button.skip", { onclick: () => document.querySelector("h1").focus() }, "Skip to content"),
    h("p.brand", {}, "Outpost"),
    h("nav", { "aria-label": "Views" }, Object.entries(TITLES).map(entry)),
    h("div.account", {}, h("p", {}, name, h("small", {}, role)), button("Sign out", signOut)),
  );
}

function heading(page) {
  const { cluster, isPaused } = state;
  return h(
    "div.heading",
    {},
    h("h1", { tabindex: -1 }, TITLES[page.name]),
    muted(cluster && `seen from ${cluster.node}`),
    h("p.condition", { role: "status" }, cluster && condition(cluster.nodes)),
    button(isPaused ? "Resume" : "Pause", () => update({ isPaused: !isPaused })),
  );
}

function condition(nodes) {
  const lost = nodes.filter((node) => node.state !== "up");
  const alarms = sum(nodes.map((node) => node.figures?.problems?.length));
  const sick = nodes.find((node) => node.figures && node.figures.status !== "ok");
  if (!state.isLive) return badge("No live data", "bad");
  if (state.isPaused) return badge("Paused", "warn");
  if (lost.length > 0) return badge(`${counted(lost.length, "node")} cut off`, "bad");
  if (alarms > 0) return badge(counted(alarms, "alarm"), "warn");
  if (sick) return badge(sick.figures.status, "bad");
  return badge(`${counted(nodes.length, "node")} up`, "good");
}

function outage() {
  const since = state.cluster ? ` This is its state at ${time(state.cluster.wall_ms)}.` : "";
  return `The node sends no live data.${since} Reconnecting…`;
}

function notice({ tone, text }) {
  const close = h("button", { onclick: () => update({ notice: null }) }, "Close");
  return banner(tone, text, close);
}
