// The other tabs of a device. Each has a `load(thing, params, previous)` and a `render(thing, data, params)`.

import { lanes } from "../../drawings/lanes.js";
import { get, optional, post, put, remove } from "../../lib/api.js";
import { moment } from "../../lib/format.js";
import { button, dangerButton, draftForm, input, names, withWarnings } from "../../lib/forms.js";
import { csvButton } from "../../lib/history.js";
import { go } from "../../lib/route.js";
import { hasRole } from "../../lib/state.js";
import * as ui from "../../lib/widgets.js";
import { askWhy } from "../../lib/why.js";
import { sessionDetails } from "../client.js";
import { conflicts, desiredForm, documentCard, loadShadow } from "../shadows.js";
import { SHADOW_NAMES, canHaveShadow, devicePath, refusalSentence, showKey } from "./add.js";

const SESSIONS_MAX = 3;
const ROLLOUTS_MAX = 10;
const KEPT = "30d";

export const messages = {
  load: ({ name }, { after }) =>
    hasRole("operator") &&
    get("history/messages", { device: name, since: KEPT, order: "newest", after }),

  render({ name }, page, params) {
    if (!page) return [ui.card("Messages", ui.needsRole("operator"))];
    const table = ui.table("messages", page.messages, {
      Time: (message) => ui.muted(moment(message.timestamp)),
      Topic: ({ topic }) => ui.link(topic, "plots", { topic }),
      Payload: (message) => ui.payload({ ...message, payload_bytes: 0 }),
      QoS: ui.numeric((message) => message.qos),
    });
    const older = page.next && ui.link("Older messages", "device", { ...params, after: page.next });
    const csv = csvButton("Export CSV", { device: name, since: KEPT });
    return [
      ui.unanswered(page.unanswered),
      ui.cardWith("Messages", csv, table, page.note && ui.hint(page.note), older),
    ];
  },
};

export const shadow = {
  async load({ name: thing }, params, previous) {
    if (!canHaveShadow(thing)) return null;
    const [{ shadows }, own] = await Promise.all([
      get("shadows", { prefix: thing }),
      loadShadow({ thing, name: params.shadow ?? null }, previous),
    ]);
    return { ...own, named: shadows.filter((one) => one.thing === thing && one.name) };
  },

  render(_thing, data, params) {
    if (!data) return [ui.card("Shadow", ui.empty(SHADOW_NAMES))];
    const { key, shadow, why, nodes, named, unanswered } = data;
    const choice = ({ name }) =>
      ui.link(name ?? "Classic", "device", { ...params, shadow: name }, name === key.name);
    const first = ui.card(
      "Document",
      ui.hint("A desired value creates the shadow."),
      hasRole("operator") && desiredForm(key),
    );
    return [
      ui.unanswered(unanswered),
      named.length > 0 &&
        ui.row(ui.links("segments", "Shadows", [{ name: null }, ...named].map(choice))),
      shadow ? documentCard(key, shadow) : first,
      shadow && ui.card("Writes and merges", lanes(nodes)),
      shadow && conflicts(why),
    ];
  },
};

export const connection = {
  async load({ name, node, client_ids }) {
    const ids = !node ? [] : client_ids.length > 0 ? client_ids.slice(0, SESSIONS_MAX) : [name];
    const session = (id) => get("cluster/client", { node, id }).catch(optional);
    const [asked, ...sessions] = await Promise.all([askWhy(node, { name }), ...ids.map(session)]);
    return { ...asked, sessions: sessions.filter(Boolean) };
  },

  render({ node }, { why, note, sessions }) {
    if (sessions.length > 0)
      return sessions.flatMap((one) => sessionDetails(one, one.client_id, node));
    const recent = why.user.recent.length > 0 ? why.user.recent : why.client.recent;
    const table = ui.table("refusals", recent, {
      Time: (one) => moment(one.wall_ms),
      Event: refusalSentence,
    });
    return [
      ui.card(
        "Connection",
        note ?? ui.hint("No node that answers has a session of this device."),
        table,
      ),
    ];
  },
};

export const updates = {
  async load({ name }) {
    const rollouts = (await get("rollouts").catch(optional))?.rollouts ?? [];
    const rowIn = async (rollout) => {
      const path = `rollouts/${encodeURIComponent(rollout.name)}/devices`;
      const page = await get(path, { after: justBefore(name), limit: 1 }).catch(optional);
      return page?.devices[0]?.device === name ? [{ ...page.devices[0], rollout }] : [];
    };
    return (await Promise.all(rollouts.slice(0, ROLLOUTS_MAX).map(rowIn))).flat();
  },

  render({ firmware }, rows) {
    const table = ui.table(`updates in the last ${ROLLOUTS_MAX} rollouts`, rows, {
      Rollout: ({ rollout: { name } }) => ui.link(name, "rollouts", { name }),
      Release: ({ rollout }) => rollout.release ?? "job",
      State: ({ phase, text }) => [ui.badge(phase), " ", text],
      Report: ({ reason, details }) => reason ?? (Object.values(details).join("; ") || null),
      Changed: ({ updated_ms }) => moment(updated_ms || null),
    });
    return [ui.card("Updates", ui.facts({ Firmware: firmware }), table)];
  },
};

/** The `after` of a page that begins with this name. */
function justBefore(name) {
  const points = [...name].map((character) => character.codePointAt(0));
  return String.fromCodePoint(...points.slice(0, -1), points.at(-1) - 1, 0x10ffff);
}

export const access = {
  load: ({ name, credential, node }) => askWhy(node, { name: credential?.client_id ?? name }),

  render({ name, credential }, { why, node, note }) {
    const { client } = why;
    const rules =
      client.login || client.rules?.length > 0
        ? ui.table("rules about this device", client.rules ?? [], { Rule: ui.code })
        : ui.empty(`${node} has seen no login of this device, and so cannot tell its rules.`);
    const login = credential ? loginOf(credential) : ui.hint(`${name} has no key of its own.`);
    return [
      ui.card("Login", login),
      ui.cardWith("Access rules", ui.link("All rules", "access"), note, rules),
    ];
  },
};

function loginOf({ name, state, roles, client_id, until, source, peer }) {
  const facts = ui.facts({
    State: ui.badge(state),
    Roles: roles.join(", ") || null,
    "Client id": client_id ?? "any",
    "Valid until": until ?? "no end",
    Source: peer ? `the device file of ${peer}` : source,
  });
  if (!hasRole("admin")) return facts;
  const setRoles = async ({ roles }) => {
    const answer = await put(
      devicePath(name, "/roles"),
      {},
      JSON.stringify({ roles: names(roles) }),
    );
    return withWarnings(`The roles of ${name} are changed.`, answer);
  };
  const send = (verb) => () => post(devicePath(name, `/${verb}`));
  const question = `Remove ${name} with its keys, shadows, retained messages and jobs? A new key would keep them.`;
  const destroy = () => remove(devicePath(name)).then(() => go("devices"));
  return [
    facts,
    draftForm(
      `roles ${name}`,
      "Save roles",
      setRoles,
      input("Roles", "roles", { value: roles.join(", ") }),
    ),
    ui.row(
      dangerButton("New key", `Revoke the key of ${name}, and make a new one?`, () =>
        send("rotate")().then(showKey),
      ),
      state === "disabled"
        ? button("Enable", send("enable"))
        : dangerButton("Disable", `Disable and disconnect ${name}?`, send("disable")),
      dangerButton("Remove", question, destroy),
    ),
  ];
}
