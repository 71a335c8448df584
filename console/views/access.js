// Access: people, roles, rules, devices and API keys, and a check of one client's rights.

import { get, post, remove } from "../lib/api.js";
import { date } from "../lib/format.js";
import { button, dangerButton, form, input } from "../lib/forms.js";
import { go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 10;

export async function load({ name, topic, after }) {
  const [fleet, why, access, keys] = await Promise.all([
    get("devices", { after, limit: 250 }),
    name && topic && get("why", { name, topic }),
    hasRole("admin") && get("access"),
    hasRole("admin") && get("keys"),
  ]);
  return { fleet, why, access, keys };
}

export function render({ fleet, why, access, keys }, params) {
  if (!access) {
    const hidden = ui.card("People, roles and keys", ui.needsRole("admin"));
    return [check(why, params), devices(fleet), hidden];
  }
  return [
    access.open && ui.banner("warn", "There are no access rules: each client may use any topic."),
    check(why, params),
    ui.columns("even", people(access), roles(access)),
    rules(access),
    ui.columns("even", devices(fleet), apiKeys(keys)),
  ];
}

function listed(names) {
  return names.join(", ") || null;
}

function check(why, { name, topic }) {
  const question = form(
    "Check",
    (values) => go("access", values),
    input("Client id", "name", { value: name, required: true }),
    input("Topic", "topic", { value: topic, required: true }),
  );
  const { login, publish, subscribe, receive } = why?.client ?? {};
  const judged = login && `${login.user ?? "anonymous"} at ${login.node}`;
  const answer =
    why && ui.facts({ Login: judged, Publish: publish, Subscribe: subscribe, Receive: receive });
  return ui.card("May a client use a topic?", question, answer);
}

function people({ people, issuers }) {
  const table = ui.table("users", people, {
    Name: (user) => user.name,
    "API role": (user) => user.api_role && ui.badge(user.api_role, "accent"),
    Roles: (user) => listed(user.roles),
    Source: (user) => user.source,
  });
  const trusted = listed(issuers.map(({ issuer }) => issuer));
  return ui.card("People", table, trusted && ui.hint(`Tokens are accepted from ${trusted}.`));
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
    Rule: (rule) => rule.number ?? rule.source,
    Effect: (rule) => ui.badge(rule.effect),
    Subject: (rule) => rule.who,
    Access: (rule) => rule.access,
    Filter: (rule) => ui.code(rule.filter),
  });
  return ui.card("Rules", table);
}

function devices({ devices, next }) {
  const table = ui.table("devices", devices, {
    Device: (device) => device.name,
    State: (device) => ui.badge(device.state),
    Roles: (device) => listed(device.roles),
    Source: (device) => device.source,
    Action: hasRole("admin") && deviceSwitch,
  });
  return ui.card("Devices", table, next && ui.link("Next page", "access", { after: next }));
}

function deviceSwitch({ name, state }) {
  const send = (verb) => () => post(`devices/${encodeURIComponent(name)}/${verb}`);
  if (state === "disabled") return button("Enable", send("enable"));
  return dangerButton("Disable", `Disable and disconnect ${name}?`, send("disable"));
}

function apiKeys({ keys }) {
  const expiry = (key) => (key.expires_wall_ms ? date(key.expires_wall_ms) : "never");
  const table = ui.table("API keys", keys, {
    Key: (key) => key.name,
    Role: (key) => ui.badge(key.role, "accent"),
    Expires: (key) => (key.expired ? ui.badge("expired") : expiry(key)),
    Action: ({ name }) => dangerButton("Revoke", `Revoke ${name}?`, () => remove("keys", { name })),
  });
  return ui.card("API keys", table);
}
