// Rules: their state on this node, and one rule with its editor, trace and versions.

import { absent, get, post, remove, request } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { KEEP_DRAFT, draftOf, setDraft } from "../lib/drafts.js";
import { exactTime, moment, number } from "../lib/format.js";
import {
  button,
  dangerButton,
  draftForm,
  fieldsOf,
  input,
  select,
  textarea,
  withWarnings,
} from "../lib/forms.js";
import { arriveAt, go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";
import { forgetTrial, trial, trialFields, trialResult } from "./rule_trial.js";

const DIALECTS = { "": "As the SQL shows", aws: "AWS IoT", emqx: "EMQX" };
const NEW_RULE = { sql: "", actions: [{ publish: { topic: "alarm/${topic(2)}" } }] };

// The last version that this page has written. A load from before may still bring an older one.
let written = null;

const path = (name, tail = "") => `rules/${encodeURIComponent(name)}${tail}`;

export async function load({ name }) {
  const { rules } = await get("rules");
  const chosen = name && (await get(path(name)).catch(absent));
  if (!chosen) return { rules };
  const data = { rules, chosen };
  if (!hasRole("operator")) return data;
  const [{ trace }, why] = await Promise.all([get(path(name, "/trace")), get(path(name, "/why"))]);
  return { ...data, trace, why };
}

export function leave() {
  written = null;
  forgetTrial();
}

export function render({ rules, chosen, trace, why }) {
  const list = ui.card("Rules", ruleTable(rules, chosen));
  if (!chosen) return [list, ui.card("New rule", editor({ version: 0, rule: NEW_RULE }))];
  const isOutdated = written?.name === chosen.name && written.version > chosen.version;
  const opened = isOutdated ? written : chosen;
  return [
    list,
    ui.card(`Rule ${chosen.name}`, problems(chosen), editor(opened), controls(chosen)),
    ui.card("Last evaluations", trace ? evaluations(trace, why) : ui.needsRole("operator")),
    ui.card("Versions", versionTable(chosen)),
  ];
}

function ruleTable(rules, chosen) {
  return ui.table("rules", rules, {
    Name: ({ name }) => ui.link(name, "rules", { name }, name === chosen?.name),
    State: ({ state }) => ui.badge(state),
    Version: ui.numeric((rule) => number(rule.version)),
    Fired: ui.numeric((rule) => number(rule.counts.fired)),
    Failed: ui.numeric((rule) => number(rule.counts.failed)),
    Queued: ui.numeric((rule) => number(rule.queued)),
    Aside: ui.numeric((rule) => number(rule.aside)),
  });
}

function problems({ cause, last_error: error }) {
  return (cause ?? error) && ui.banner("warn", cause ?? `Last error: ${error}`);
}

function editor(opened) {
  const { version, rule } = opened;
  if (!hasRole("operator")) return version > 0 ? ui.code(rule?.sql) : ui.needsRole("operator");
  const edited = ({ sql, dialect, actions }) => ({
    ...rule,
    sql,
    dialect: dialect || null,
    actions: list(actions),
  });
  const test = (values) => trial(opened.name, edited(values), values);
  // A draft keeps the version that it began with, so a save cannot overwrite a newer one.
  const save = async ({ name = opened.name, base, ...values }) => {
    const body = JSON.stringify(edited(values));
    const saved = await request("PUT", `api/v1/${path(name)}`, { version: base }, body);
    written = { name, version: saved.version, rule: edited(values) };
    if (version === 0) await arriveAt("rules", { name });
    const effect = saved.enabled ? "is in force" : "is saved. The rule stays disabled";
    return withWarnings(`Version ${saved.version} of ${name} ${effect}.`, saved);
  };
  const subject = `rule ${opened.name ?? ""}`;
  const isAdmin = hasRole("admin");
  const fields = draftForm(
    subject,
    !isAdmin ? "Test" : version === 0 ? "Add" : "Save",
    isAdmin ? save : (values) => test(values).then(() => KEEP_DRAFT),
    textarea("SQL", "sql", rule?.sql, { required: true }),
    textarea("Actions, as JSON", "actions", JSON.stringify(rule?.actions ?? []), { rows: 2 }),
    version === 0 && isAdmin && input("Name", "name", { required: true }),
    select("Dialect", "dialect", DIALECTS, rule?.dialect ?? ""),
    h("input", { type: "hidden", name: "base", value: String(version) }),
    fieldsOf(test, trialFields(draftOf(subject)?.source)),
    isAdmin && button("Test", test),
  );
  return ui.stack(fields, draftNote(subject, version), trialResult(opened.name));
}

function draftNote(subject, version) {
  const draft = draftOf(subject);
  if (!draft) return null;
  const discard = button("Discard my changes", () => setDraft(subject, null));
  if (Number(draft.base) === version)
    return ui.row(ui.muted("The changes are not saved."), discard);
  const keep = () => setDraft(subject, { ...draftOf(subject), base: String(version) });
  return ui.row(
    ui.banner(
      "warn",
      `The changes are for version ${draft.base}, and the rule now has version ${version}.`,
    ),
    discard,
    button(`Keep them for version ${version}`, keep),
  );
}

function list(actions) {
  try {
    return JSON.parse(actions || "[]");
  } catch (cause) {
    throw new Error(`The actions are not JSON: ${cause.message}`, { cause });
  }
}

function controls({ name, enabled, state, aside }) {
  const act = (tail) => () => post(path(name, tail));
  const destroy = async () => {
    await remove(path(name));
    written = null;
    setDraft(`rule ${name}`, null);
    go("rules");
  };
  const [isAdmin, isOperator] = [hasRole("admin"), hasRole("operator")];
  return ui.row(
    isAdmin && (enabled ? button("Disable", act("/disable")) : button("Enable", act("/enable"))),
    isOperator && state === "quarantined" && button("Resume", act("/resume")),
    isOperator && aside > 0 && button("Retry the messages aside", act("/aside")),
    isAdmin && dangerButton("Remove", `Remove ${name} with its state and its queue?`, destroy),
    isAdmin && ui.link("New rule", "rules"),
  );
}

function evaluations(trace, { message, reasons }) {
  const subject = message && ["Last rejected, on ", ui.code(message.topic), ": "];
  return [
    ui.hint(subject, reasons.join("; ")),
    ui.table("evaluations", trace.toReversed(), {
      Time: (one) => exactTime(one.message.timestamp),
      Topic: (one) => ui.code(one.message.topic),
      Payload: (one) => ui.payload(one.message),
      Verdict: (one) => ui.badge(one.verdict),
      Result: (one) => one.error ?? one.results.map(ui.payload),
      "CPU µs": ui.numeric((one) => number(one.cpu_us)),
    }),
  ];
}

function versionTable({ name, enabled, version: current, versions }) {
  const restore = (to) => () => post(path(name, "/rollback"), { to });
  const standing = enabled ? "in force" : "disabled";
  const action = ({ version }) =>
    version === current
      ? standing
      : hasRole("admin") && button(`Roll back to ${version}`, restore(version));
  return ui.table("versions", versions.toReversed(), {
    Version: ui.numeric((one) => number(one.version)),
    Changed: (one) => moment(one.changed_ms),
    By: (one) => one.changed_by,
    SQL: (one) => ui.code(one.rule.sql),
    Action: action,
  });
}
