// The leaves of all hubs, the worst first, and the page of one site.

import { get } from "../lib/api.js";
import { brief, bytes, counted, number, sum } from "../lib/format.js";
import { form, input, select } from "../lib/forms.js";
import { go } from "../lib/route.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 5;

const TONES = {
  away: "bad",
  unknown: "warn",
  failing: "bad",
  behind: "warn",
  new: "accent",
  ok: "good",
};

export async function load({ name, site, state, after }) {
  try {
    if (name) return { details: await get(`sites/${encodeURIComponent(name)}`) };
    return { page: await get("sites", { site: selectorOf(site), state, after }) };
  } catch (error) {
    if (!(error instanceof Error && "status" in error && error.status === 400)) throw error;
    return { mistake: error.message };
  }
}

/** A plain word is the beginning of a name. */
function selectorOf(text = "") {
  return /^[\w.-]+$/.test(text.trim()) ? `${text.trim()}*` : text;
}

export function render({ details, page, mistake }, params) {
  if (details) return one(details);
  const states = Object.fromEntries(Object.keys(TONES).map((word) => [word, word]));
  const chooser = form(
    "Show",
    (values) => go("sites", values),
    input("Name or labels", "site", { value: params.site, placeholder: "region=north" }),
    select("State", "state", { "": "any", ...states }, params.state),
  );
  if (mistake) return [false, ui.card("Sites", chooser, ui.banner("bad", mistake))];
  const all = sum(Object.values(page.states));
  if (all === 0 && !params.site) {
    return [
      ui.card("Sites", ui.empty("No leaves. Add one with ", ui.code("outpost leaf add NAME"), ".")),
    ];
  }
  const present = Object.entries(TONES).filter(([word]) => page.states[word]);
  const pages = ui.row(
    params.after && ui.link("First page", "sites", { ...params, after: null }),
    page.next && ui.link("Next page", "sites", { ...params, after: page.next }),
  );
  return [
    all > 0 && ui.tiles(...present.map(([word, tone]) => [word, number(page.states[word]), tone])),
    ui.card(counted(all, "site"), chooser, list(page.sites), pages),
  ];
}

function list(sites) {
  return ui.table("sites", sites, {
    Site: ({ name }) => ui.link(name, "sites", { name }),
    State: ({ state }) => ui.badge(state, TONES[state]),
    Since: (site) => brief(site.since_wall_ms),
    Backlog: ui.numeric((site) => number(backlog(site))),
    Version: (site) => site.version,
    Today: ui.numeric((site) => bytes(site.bytes_today)),
    Yesterday: ui.numeric((site) => bytes(site.bytes_yesterday)),
    Hub: (site) => site.hub,
    Labels: labels,
    Cause: (site) => site.cause,
  });
}

/** The messages that wait at both ends of the link. */
function backlog(site) {
  return site.at_site ? site.backlog + site.at_site.messages : site.backlog;
}

function labels(site) {
  const terms = Object.entries(site.labels).map(([key, value]) => `${key}=${value}`);
  return terms.map((term) => [ui.link(term, "sites", { site: term }), " "]);
}

function one(site) {
  const { report } = site;
  const codes = (texts) => texts.map((text) => [ui.code(text), " "]);
  const facts = ui.facts({
    State: ui.badge(site.state, TONES[site.state]),
    Since: brief(site.since_wall_ms),
    Hub: site.hub,
    Version: site.version,
    Backlog: number(backlog(site)),
    Today: bytes(site.bytes_today),
    Yesterday: bytes(site.bytes_yesterday),
    "Sent outside its share": number(site.outside_share),
  });
  const more = site.things_left_out > 0 && `and ${number(site.things_left_out)} more`;
  const share = ui.pairs([
    ["Topics up", codes(site.up)],
    ["Topics down", codes(site.down)],
    ["Things", [codes(site.things), more]],
    ["Labels", labels(site)],
  ]);
  const items = ui.table("rules, settings or releases", report.items, {
    Kind: (item) => item.kind,
    Name: (item) => item.name,
    Revision: (item) => [item.revision, item.wanted].filter(Boolean).join(", not yet "),
    State: (item) => ui.badge(item.state),
    Error: (item) => item.error,
  });
  return [
    ui.cardWith(
      `Site ${site.name}`,
      ui.link("All sites", "sites"),
      site.cause && ui.banner(TONES[site.state], site.cause),
      facts,
    ),
    ui.card("Share", share),
    ui.card(
      "What it runs",
      items,
      report.left_out > 0 &&
        ui.hint(`${number(report.left_out)} more did not fit into the report.`),
      report.config_sha256 && ui.hint("Configuration ", ui.code(report.config_sha256.slice(0, 16))),
      ui.hint("This is the site’s own report, as of its last link."),
    ),
  ];
}
