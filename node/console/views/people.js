// People: the users of the configuration, and those that administrators add here for all nodes.

import { get, post, put, remove } from "../lib/api.js";
import { ask } from "../lib/dialog.js";
import {
  button,
  dangerButton,
  input,
  names,
  primaryButton,
  select,
  withWarnings,
} from "../lib/forms.js";
import { hasRole, state } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 10;

const API_ROLES = {
  viewer: "viewer: only reads",
  operator: "operator: also steers devices",
  admin: "admin: also changes access and rules",
  "": "none: MQTT only",
};

export function load() {
  return hasRole("admin") && get("access");
}

export function render(access) {
  if (!access) return [ui.card("People", ui.needsRole("admin"))];
  const table = ui.table("people", access.people, {
    Name: (person) => person.name,
    "API role": (person) => person.api_role && ui.badge(person.api_role, "accent"),
    Roles: (person) => person.roles.join(", ") || null,
    Source: (person) => person.source,
    Action: actions,
  });
  const trusted = access.issuers.map(({ issuer }) => issuer).join(", ");
  const note = trusted && ui.hint(`Tokens are accepted from ${trusted}.`);
  return [ui.cardWith("People", primaryButton("Add person", add), table, note)];
}

function actions(person) {
  const { name, source } = person;
  const question = `Remove ${name} from all nodes, with all sessions and the API keys that ${name} has made?`;
  const destroy = async () => {
    const answer = await remove("people", { name });
    return withWarnings(`${name} is removed.`, answer);
  };
  return ui.row(
    source !== "dynsec" && button("Change password", () => changePassword(person)),
    source === "store" && button("Change roles", () => changeRights(person)),
    source === "store" && dangerButton("Remove", question, destroy),
  );
}

function add() {
  const save = async (values) => {
    const { name, password } = values;
    const answer = await post("people", {}, JSON.stringify({ name, password, ...rights(values) }));
    return withWarnings(`${name} is added.`, answer);
  };
  const name = input("Name", "name", { required: true });
  ask(
    "Add a person",
    "Add",
    save,
    name,
    password("Password", "password"),
    rightFields({ api_role: "viewer", roles: [] }),
  );
}

function changeRights(person) {
  const { name } = person;
  const save = async (values) => {
    const answer = await put("people", { name }, JSON.stringify(rights(values)));
    return withWarnings(`The roles of ${name} are changed.`, answer);
  };
  ask(`Roles of ${name}`, "Save", save, rightFields(person));
}

function changePassword({ name, source }) {
  const save = async ({ password, repeated }) => {
    if (password !== repeated) throw new Error("The two passwords differ.");
    await post("people/password", { name }, JSON.stringify({ password }));
    return `The password of ${name} is changed.`;
  };
  const notes = [
    name === state.session.name
      ? "You will have to sign in again."
      : "Sessions with the old password end.",
    source === "config" && " The new password holds until the one in the configuration is changed.",
  ];
  const fields = [password("New password", "password"), password("Once more", "repeated")];
  ask(`Password of ${name}`, "Save", save, fields, ui.hint(notes));
}

function password(label, name) {
  return input(label, name, {
    type: "password",
    autocomplete: "new-password",
    required: true,
    minlength: 8,
  });
}

function rightFields({ api_role, roles }) {
  return [
    select("API role", "api_role", API_ROLES, api_role ?? ""),
    input("Roles for access rules", "roles", { value: roles.join(", "), placeholder: "none" }),
  ];
}

function rights({ api_role, roles }) {
  return { api_role: api_role || null, roles: names(roles) };
}
