// Adds a device: a name, the lines to paste, and then its first message or the reason of its refusal.

import { get, optional, post } from "../../lib/api.js";
import { ask, copyable, isDialogOpen, openDialog } from "../../lib/dialog.js";
import { h } from "../../lib/dom.js";
import { time } from "../../lib/format.js";
import { input, names } from "../../lib/forms.js";
import { address } from "../../lib/route.js";
import { now, update } from "../../lib/state.js";
import * as ui from "../../lib/widgets.js";

const POLL_MS = 1_000;
const CA_FILE = "outpost-ca.pem";

export const SHADOW_NAMES = "A shadow needs a name of letters, digits, colons, _ and -.";

export const canHaveShadow = (name) => /^[\w:-]{1,128}$/.test(name);

export const devicePath = (name, tail = "") => `devices/${encodeURIComponent(name)}${tail}`;

export function addDevice() {
  const save = async ({ name, roles }) => {
    const trimmed = name.trim();
    // A browser or a proxy would send such a name to another route.
    if (trimmed.includes("/") || /^\.{0,2}$/.test(trimmed)) {
      throw new Error("A device name has no slash, and is not . or ..");
    }
    await showKey(await post(devicePath(trimmed), {}, JSON.stringify({ roles: names(roles) })));
  };
  ask(
    "Add a device",
    "Add",
    save,
    input("Name", "name", { required: true, placeholder: "pump-07" }),
    input("Roles", "roles", { value: "device" }),
  );
}

/** Shows the new key of a device, and waits for the device to use it. */
export async function showKey({ name, client_id, key, warnings = [] }) {
  const [id, sinceMs] = [client_id ?? name, now()];
  const endpoint = await get("fleet/endpoint").catch(() => null);
  let progress = { message: null, heardMs: null, isConnected: false, refusal: null };
  const own = openDialog(`Connect ${name}`, () => [
    warnings.map((warning) => ui.banner("warn", warning)),
    !canHaveShadow(name) && ui.banner("warn", `${name} can have no shadow. ${SHADOW_NAMES}`),
    h("p", {}, "Paste this on the device. The key is shown only now."),
    copyable("the lines", lines(endpoint, id, name, key)),
    ui.pairs([
      [
        "Server",
        endpoint
          ? `${endpoint.host}:${endpoint.port}${endpoint.tls ? " with TLS" : ""}`
          : "no listener for MQTT over TCP",
      ],
      ["User name", ui.code(name)],
      ["Password", h("code.secret", {}, key)],
    ]),
    h("div", { role: "status" }, outcome(name, progress)),
  ]);
  const poll = async () => {
    if (!isDialogOpen(own)) return;
    progress = await look(name, id, sinceMs).catch(() => progress);
    update();
    setTimeout(poll, POLL_MS);
  };
  poll();
}

function lines(endpoint, id, name, key) {
  const word = (text) =>
    /^[\w@%+:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
  const { host = "localhost", port = 1883, tls = false, ca = null } = endpoint ?? {};
  const trust = ca ? ` --cafile ${CA_FILE}` : tls ? " --capath /etc/ssl/certs" : "";
  return [
    ca ? `cat > ${CA_FILE} <<'EOF'\n${ca}EOF\n` : "",
    `mosquitto_pub -h ${word(host)} -p ${port}${trust} -i ${word(id)} -u ${word(name)} -P ${key}`,
    ` -t ${word(`dev/${name}/data`)} -m '{"temp": 21.5}' -q 1\n`,
  ].join("");
}

async function look(name, id, sinceMs) {
  const [why, thing, history] = await Promise.all([
    get("why", { name }),
    get("thing", { name }).catch(optional),
    get("history/messages", { device: name, since: sinceMs, limit: 1 }).catch(optional),
  ]);
  const bound = id === name ? [] : (await get("why", { name: id })).client.recent;
  const isNew = ({ kind, wall_ms }) => kind.endsWith("_refused") && wall_ms >= sinceMs;
  const refusals = [...why.user.recent, ...why.client.recent, ...bound].filter(isNew);
  return {
    message: history?.messages[0],
    heardMs: thing?.last_message_ms >= sinceMs ? thing.last_message_ms : null,
    isConnected: why.user.clients.some(({ connection }) => connection),
    refusal: refusals.sort((a, b) => b.wall_ms - a.wall_ms)[0],
  };
}

function outcome(name, { message, heardMs, isConnected, refusal }) {
  // A refused message counts as heard, and is never recorded.
  const isHeard =
    heardMs && (!refusal || (refusal.kind !== "publish_refused" && refusal.wall_ms <= heardMs));
  if (message || isHeard) return arrival(name, message, heardMs);
  if (refusal) return ui.banner("bad", `${time(refusal.wall_ms)}: `, refusalSentence(refusal));
  if (isConnected)
    return ui.banner("accent", `${name} is connected. Waiting for its first message…`);
  return ui.banner(
    "accent",
    "Waiting for the first message… If the device cannot connect at all, check host, port and CA.",
  );
}

function arrival(name, message, heardMs) {
  const what = message
    ? [" on ", ui.code(message.topic), ": ", ui.payload({ ...message, payload_bytes: 0 })]
    : ". The history does not record its topic, so there is no plot.";
  return h(
    "div.stack",
    {},
    ui.banner("good", `The first message arrived at ${time(message?.timestamp ?? heardMs)}`, what),
    ui.row(h("a.button.primary", { href: address("device", { name }) }, `Open ${name}`)),
  );
}

/** A refused packet, a closed connection or a dropped message, in words. */
export function refusalSentence({ kind, reason, detail, topic, user, address: from }) {
  const cause =
    detail ||
    reason
      .replace(/([a-z])([A-Z])/g, "$1 $2")
      .replaceAll("_", " ")
      .toLowerCase();
  const starts = {
    connect_refused: `The login${user ? ` as ${user}` : ""}${from ? ` from ${from}` : ""} was refused`,
    publish_refused: `The message to ${topic} was refused`,
    subscribe_refused: `The subscription to ${topic} was refused`,
    subscription_revoked: `The subscription to ${topic} was revoked`,
    limit_exceeded: "A limit was exceeded",
    disconnected: "The connection ended",
    dropped: `A message to the device${topic ? ` on ${topic}` : ""} was dropped`,
  };
  return `${starts[kind] ?? kind}: ${cause}`;
}
