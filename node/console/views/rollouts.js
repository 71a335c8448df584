// Firmware: the rollouts with their waves and devices, and the signed releases.

import { absent, get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { KEEP_DRAFT } from "../lib/drafts.js";
import { bytes, date, moment, number, seconds } from "../lib/format.js";
import {
  button,
  dangerButton,
  draftForm,
  form,
  input,
  select,
  withWarnings,
} from "../lib/forms.js";
import { arriveAt, go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 2;

const DEVICES_SHOWN = 100;
const STATE_TONES = {
  running: "accent",
  completed: "good",
  paused: "warn",
  canceling: "warn",
  stopped: "bad",
};
const CLASS_TONES = { succeeded: "good", failed: "bad", active: "accent", skipped: "second" };
const CLASSES = [...Object.keys(CLASS_TONES), "waiting"];

const path = (name) => `rollouts/${encodeURIComponent(name)}`;
const title = (word) => word[0].toUpperCase() + word.slice(1);

export async function load({ name, only, after }) {
  const [{ rollouts }, { releases }] = await Promise.all([get("rollouts"), get("firmware")]);
  const chosen = name ? rollouts.find((rollout) => rollout.name === name) : rollouts[0];
  const page = { only, after, limit: DEVICES_SHOWN };
  const targets = chosen && (await get(`${path(chosen.name)}/devices`, page).catch(absent));
  return { rollouts, releases, chosen, targets };
}

export function render({ rollouts, releases, chosen, targets }, params) {
  return [
    params.name && !chosen && ui.banner("warn", `There is no rollout ${params.name}.`),
    targets && ui.columns("even", progress(chosen, releases), devices(chosen, targets, params)),
    rolloutList(rollouts, chosen),
    releaseList(releases),
  ];
}

function stateBadge({ state }) {
  return ui.badge(state, STATE_TONES[state] ?? "");
}

function progress(rollout, releases) {
  const { name, release, sentence, notes, soak_s, failure_percent } = rollout;
  const facts = ui.facts({
    State: stateBadge(rollout),
    Release: release ?? "job",
    "Soak time": release && seconds(soak_s),
    "Tolerated failures": failure_percent && `${failure_percent} %`,
  });
  return ui.card(
    `Rollout ${name}`,
    facts,
    ui.banner(STATE_TONES[rollout.state] ?? "second", sentence),
    notes.map((note) => ui.hint(note)),
    waves(rollout),
    hasRole("operator") && controls(rollout, releases),
  );
}

function waves({ waves, wave }) {
  const rows = waves.map((one, index) => ({ ...one, place: index + 1 }));
  const count = (name) => ui.numeric(({ counts }) => number(counts[name]));
  return ui.table("waves", rows, {
    Wave: ({ place, percent }) => h(place === wave ? "b" : "span", {}, `${place}: ${percent} %`),
    Progress: bar,
    Devices: count("devices"),
    Active: count("active"),
    Succeeded: count("succeeded"),
    Failed: count("failed"),
  });
}

function bar({ counts }) {
  const label = CLASSES.map((name) => `${counts[name]} ${name}`).join(", ");
  const part = (name) =>
    counts[name] > 0 && h("span", { class: CLASS_TONES[name], style: { flex: counts[name] } });
  return h("div.shares", { role: "img", "aria-label": label, title: label }, CLASSES.map(part));
}

function controls({ name, state, release }, releases) {
  const send = (verb) => () => post(`${path(name)}/${verb}`);
  const accept = `Accept the failures of ${name} so far, and offer it to further devices?`;
  const isOpen = ["running", "paused", "stopped"].includes(state);
  const buttons = ui.row(
    state === "running" && button("Pause rollout", send("pause")),
    state === "paused" && button("Resume rollout", send("resume")),
    state === "stopped" && dangerButton("Resume rollout", accept, send("resume")),
    isOpen && dangerButton("Cancel rollout", `End ${name} permanently?`, send("cancel")),
  );
  return [buttons, release && undoForm(name, release, releases)];
}

function undoForm(name, release, releases) {
  const others = releases.filter(
    ({ id, name }) => id !== release && release.startsWith(`${name}@`),
  );
  const undo = async ({ to }) => {
    if (!confirm(`Cancel ${name}, and return its devices to ${to || "their earlier release"}?`))
      return;
    go("rollouts", { name: (await post(`${path(name)}/undo`, { to })).name });
  };
  return form(
    "Undo",
    undo,
    select("Return to", "to", { "": "the earlier release", ...choices(others) }),
  ).with({ key: name });
}

function devices({ name, counts }, { devices, next }, { only }) {
  const filter = (text, wanted, count) =>
    ui.link(`${text} (${number(count)})`, "rollouts", { name, only: wanted }, wanted === only);
  const filters = ui.row(
    filter("All", undefined, counts.devices),
    CLASSES.map((wanted) => filter(title(wanted), wanted, counts[wanted])),
  );
  const table = ui.table("devices", devices, {
    Device: (device) => device.device,
    Wave: ui.numeric((device) => device.wave),
    Version: (device) => device.version,
    State: (device) => [device.text, h("small", {}, details(device))],
  });
  const more = next && ui.link("Next page", "rollouts", { name, only, after: next });
  return ui.card("Devices", h("div.filters", {}, filters), table, more);
}

function details({ details, reason }) {
  const text =
    reason ??
    Object.entries(details)
      .map((pair) => pair.join(": "))
      .join(", ");
  return text.length > 300 ? `${text.slice(0, 300)}…` : text;
}

function rolloutList(rollouts, chosen) {
  const table = ui.table("rollouts", rollouts, {
    Rollout: ({ name }) => ui.link(name, "rollouts", { name }, name === chosen?.name),
    Release: (rollout) => rollout.release,
    State: stateBadge,
    Progress: bar,
    Devices: ui.numeric(({ counts }) => number(counts.devices)),
    Failed: ui.numeric(({ counts }) => number(counts.failed)),
    Started: (rollout) => moment(rollout.created_ms),
  });
  return ui.card("Rollouts and jobs", table);
}

function releaseList(releases) {
  const models = (release) => Object.entries(release.for).map((pair) => pair.join("="));
  const table = ui.table("releases", releases, {
    Release: (release) => release.id,
    State: ({ state, reason }) => [
      ui.badge(state, state === "ready" ? "good" : "warn"),
      h("small", {}, reason),
    ],
    For: (release) => models(release).join(" ") || "all devices",
    Size: ui.numeric((release) => bytes(release.bytes)),
    Signatures: ui.numeric((release) => release.signers.length),
    Expires: (release) => date(release.expires_s * 1_000),
  });
  const ready = releases.filter((release) => release.state === "ready");
  const hint = ui.hint("Sign and add a release with ", ui.code("outpost firmware add"), ".");
  return ui.card(
    "Releases",
    table,
    hint,
    hasRole("operator") && ready.length > 0 && startForm(ready),
  );
}

function startForm(releases) {
  const whole = { type: "number", min: 0, max: 43_200 };
  return draftForm(
    "rollout",
    "Start rollout",
    start,
    select("Release", "release", choices(releases.toReversed())),
    input("Groups", "groups", { placeholder: "all devices" }),
    input("Waves in percent", "waves", {
      placeholder: "0.1,0.5,5,30,100",
      pattern: "[0-9]*[.]?[0-9]+(, *[0-9]*[.]?[0-9]+)*",
      title: "Numbers with commas between them, such as 0.5,10,100",
    }),
    input("Soak time in minutes", "soak", { ...whole, placeholder: "10" }),
    input("Stop after failures", "stop", { ...whole, min: 1, placeholder: "by evidence" }),
  );
}

// The question names the release, because the list changes while the page updates.
async function start({ release, groups, waves, soak, stop }) {
  if (!confirm(`Roll ${release} out to ${groups || "all devices"}?`)) return KEEP_DRAFT;
  const list = (text) => text.split(",").map((item) => item.trim());
  const plan = {
    release,
    groups: groups ? list(groups) : null,
    waves: waves ? list(waves).map(Number) : null,
    soak_s: soak ? soak * 60 : null,
    stop_after: stop ? Number(stop) : null,
  };
  const started = await post("rollouts", {}, JSON.stringify(plan));
  await arriveAt("rollouts", { name: started.name });
  return withWarnings(`The rollout ${started.name} has begun.`, { warnings: started.notes });
}

function choices(releases) {
  return Object.fromEntries(releases.map(({ id }) => [id, id]));
}
