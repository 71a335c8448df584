// Access: rules and roles, and a check of one client's rights.

import { get, optional, post, remove } from "../lib/api.js";
import { KEEP_DRAFT } from "../lib/drafts.js";
import { dangerButton, draftForm, form, input, select, withWarnings } from "../lib/forms.js";
import { go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import { askWhy } from "../lib/why.js";
import * as ui from "../lib/widgets.js";
import { hasSites } from "../overview.js";

export const RELOAD_S = 10;

const EFFECTS = { allow: "allow", deny: "deny" };
const ACCESSES = { readwrite: "read and write", read: "read", write: "write" };

export async function load({ name, topic, site }) {
  const ask = async () => {
    const place = site || (await get("thing", { name }).catch(optional))?.node;
    return askWhy(place, { name, topic });
  };
  const [asked, access] = await Promise.all([
    name && topic && ask(),
    hasRole("admin") && get("access"),
  ]);
  return { asked, access };
}

export function render({ asked, access }, params) {
  if (!access) return [check(asked, params), ui.card("Rules and roles", ui.needsRole("admin"))];
  return [
    access.open && ui.banner("warn", "There are no access rules: each client may use any topic."),
    rules(access),
    check(asked, params),
    roles(access),
  ];
}

function listed(names) {
  return names.join(", ") || null;
}

function check(asked, { name, topic, site }) {
  const { why, node, note } = asked || {};
  const question = form(
    "Check",
    (values) => go("access", values),
    input("Client id", "name", { value: name, required: true }),
    input("Topic", "topic", { value: topic, required: true }),
    hasSites() && input("Site", "site", { value: site, placeholder: "that of the device" }),
  );
  const { login, publish, subscribe, receive } = why?.client ?? {};
  const judged = login && `${login.user ?? "anonymous"} at ${login.node}`;
  const answer =
    why && ui.facts({ Login: judged, Publish: publish, Subscribe: subscribe, Receive: receive });
  const ofMember =
    why && hasSites() && ui.hint(`This is the answer of ${node}. A site judges its own clients.`);
  return ui.card("May a client use a topic?", question, note ?? ofMember, answer);
}

function roles({ roles }) {
  const table = ui.table("roles", roles, {
    Role: (role) => role.name,
    People: (role) => listed(role.people),
    "Mount point": (role) => role.mount_point,
    Source: (role) => role.source,
  });
  return ui.card("Roles", table);
}

function rules({ rules }) {
  const table = ui.table("rules", rules, {
    Rule: (rule) => rule.number,
    Effect: (rule) => [
      ui.badge(rule.effect),
      rule.priority && ui.muted(` priority ${rule.priority}`),
    ],
    Subject: (rule) => rule.who,
    Access: (rule) => rule.access,
    Filter: (rule) => ui.code(rule.filter),
    Source: (rule) => rule.source,
    Action: (rule) => rule.source === "store" && removal(rule),
  });
  const help =
    "The most specific filter decides, and a topic without a rule is refused. " +
    "%u stands for the user name, %c for the client id. " +
    "A rule from a member holds on all members and sites. " +
    "A rule that is added at a site holds only there, and lifts no denial of the hub.";
  return ui.card("Access rules", table, ruleForm(), ui.hint(help));
}

function ruleForm() {
  const add = async (rule) => {
    const body = JSON.stringify({ ...rule, priority: Number(rule.priority) });
    const question =
      "This is the first rule. Every topic that no rule allows will be refused. Add it?";
    const answer = await confirmed(question, (force) => post("access/rules", { force }, body));
    return answer ? withWarnings(`The rule for ${rule.filter} is in force.`, answer) : KEEP_DRAFT;
  };
  return draftForm(
    "access rule",
    "Add rule",
    add,
    select("Effect", "effect", EFFECTS),
    input("Subject", "who", { required: true, placeholder: "role:pump, user:ann or everyone" }),
    select("Access", "access", ACCESSES),
    input("Filter", "filter", { required: true, placeholder: "plant/%u/#" }),
    input("Priority", "priority", { type: "number", min: 0, max: 255, placeholder: 0 }),
  );
}

function removal({ id, effect, who, filter }) {
  const question = "This is the last rule. Every client could then use every topic. Remove it?";
  return dangerButton("Remove", `Remove the rule “${effect} ${filter} for ${who}”?`, () =>
    confirmed(question, (force) => remove("access/rules", { id, force })),
  );
}

/** Repeats a request with `force` if the node asks for that, and the person agrees. */
async function confirmed(question, send) {
  try {
    return await send(null);
  } catch (error) {
    if (error.status !== 409 || !error.message.includes("force=true")) throw error;
    return confirm(question) && send(true);
  }
}
