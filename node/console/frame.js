// The parts around every view: navigation, the cluster's condition, notices.

import { dialog, isDialogOpen } from "./lib/dialog.js";
import { h } from "./lib/dom.js";
import { number, time } from "./lib/format.js";
import { button } from "./lib/forms.js";
import { address } from "./lib/route.js";
import { state, update } from "./lib/state.js";
import { banner, empty, link, links, muted } from "./lib/widgets.js";
import { absentSites, condition } from "./overview.js";
import { SECTIONS, sectionOf } from "./sections.js";
import { signOut } from "./session.js";

export function frame(page) {
  const problem = state.isLive ? page.error : outage();
  const content = state.cluster && page.content?.();
  const view = { key: page.name, "data-view": content ? page.name : null };
  const shown = state.notice && !isDialogOpen() && notice(state.notice);
  const main = h(
    "main",
    { class: (state.isPaused || !state.isLive) && "still" },
    heading(page),
    h("div", { role: "alert" }, problem && banner("bad", problem)),
    h("div.stack", view, content ?? (!problem && empty("Loading…"))),
    h("div.notice", { role: "status" }, shown),
  );
  return h("div.frame", {}, sidebar(page), main, dialog());
}

function sidebar(page) {
  const { cluster, isPaused, failing, session } = state;
  const isSick = (node) => node.state !== "up" || node.figures?.listed.length > 0;
  const counts = {
    devices: count(failing, "bad"),
    nodes: count(cluster?.nodes.filter(isSick).length + absentSites(), "warn"),
  };
  const entry = (section) => {
    const { path, title, views } = section;
    const current = { "aria-current": section === sectionOf(page.name) };
    const attributes = { class: `to-${path}`, href: address(views[0].name), ...current };
    return h("a", attributes, title, counts[path]);
  };
  return h(
    "header.sidebar",
    {},
    h("button.skip", { onclick: () => document.querySelector("h1").focus() }, "Skip to content"),
    h("p.brand", {}, "Outpost"),
    h("nav.sections", { "aria-label": "Sections" }, SECTIONS.map(entry)),
    h(
      "div.live",
      {},
      h("p.condition", { role: "status" }, cluster && condition()),
      button(isPaused ? "Go live" : "Freeze page", () => update({ isPaused: !isPaused })),
    ),
    h(
      "div.account",
      {},
      h("p", {}, session.name, h("small", {}, session.role)),
      button("Sign out", signOut),
    ),
  );
}

function count(value, tone) {
  const meaning = h("span.unseen", {}, " failing");
  return value > 0 && h("span.badge", { class: tone }, number(value), meaning);
}

function heading(page) {
  const section = sectionOf(page.name);
  const own = (state.cluster && page.heading?.()) ?? {};
  const listed = section.views.filter(({ isListed }) => isListed);
  const tab = ({ name, title }) => link(title, name, {}, name === page.name);
  const hasTabs = listed.length > 1 && listed.some(({ name }) => name === page.name);
  return h(
    "div.heading",
    {},
    own.parent && h("p.parent", {}, own.parent),
    h("h1", { tabindex: -1 }, own.title ?? section.title),
    h("p.note", {}, own.note ?? muted(state.cluster && `seen from ${state.cluster.node}`)),
    hasTabs && links("segments", section.title, listed.map(tab)),
    own.actions && h("div.row.actions", {}, own.actions),
    own.tabs,
  );
}

function outage() {
  const since = state.cluster ? ` This is its state at ${time(state.cluster.wall_ms)}.` : "";
  return `The node sends no live data.${since} Reconnecting…`;
}

function notice({ tone, text }) {
  const close = h("button", { onclick: () => update({ notice: null }) }, "Close");
  return banner(tone, text, close);
}
