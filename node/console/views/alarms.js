// Alarms: the open and the ended alarms of the whole fleet, and the webhooks that get them.

import { stateLabel } from "../drawings/health.js";
import { absent, create, get, post, remove } from "../lib/api.js";
import { ask } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { brief, counted, moment, number } from "../lib/format.js";
import { button, dangerButton, input, primaryButton, select } from "../lib/forms.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 3;

const FORMATS = {
  ntfy: "ntfy",
  slack: "Slack or Mattermost",
  teams: "Microsoft Teams",
  alertmanager: "Prometheus Alertmanager",
  payload: "Any webhook, as JSON",
};

const SEVERITIES = ["critical", "warning", "info"];

const path = (name, tail = "") => `notifications/${encodeURIComponent(name)}${tail}`;

export async function load() {
  // A build without sinks lacks the notifications.
  const [alarms, ended, stored, sinks] = await Promise.all([
    get("alarms"),
    get("alarms/ended"),
    get("notifications").catch(absent),
    get("sinks").catch(absent),
  ]);
  return { ...alarms, ended, notifications: stored?.notifications, sinks: sinks?.sinks ?? [] };
}

export function render(data) {
  const { alarms, open: count, ended, notifications } = data;
  const urgency = ({ severity }) => SEVERITIES.indexOf(severity);
  const open = alarms.filter((alarm) => alarm.open).sort((a, b) => urgency(a) - urgency(b));
  return [
    ui.card(
      `Open alarms: ${number(count)}`,
      list(open, "All devices are without an alarm."),
      count > open.length &&
        ui.hint(`These are the ${open.length} most severe ones. The list of devices has all.`),
    ),
    notifications && notificationCard(data),
    ui.card(
      "Ended alarms",
      list(ended.alarms, "No alarm has ended in the last 90 days."),
      ended.next && ui.hint("outpost fleet alarms --ended lists the alarms of 90 days."),
      ended.missing.length > 0 && ui.hint(`No answer from ${ended.missing.join(", ")}.`),
    ),
  ];
}

function list(alarms, none) {
  if (alarms.length === 0) return ui.empty(none);
  const line = (alarm) => {
    const { name, title, began_ms: beganMs, severity, health, text } = alarm;
    const isNew = alarm.open && !alarm.acknowledged_by;
    return h(
      "li",
      {},
      h("span.muted", { title: moment(beganMs) }, brief(beganMs)),
      h(
        "p",
        {},
        ui.link(title ?? name, "device", { name }),
        severity === "critical" && ui.badge(severity, "bad"),
        " ",
        stateLabel(health),
        " ",
        text,
        " ",
        isNew && hasRole("operator") && button("Acknowledge", () => acknowledge(alarm)),
      ),
      h("small", {}, facts(alarm)),
    );
  };
  return h("ol.events.alarms", {}, alarms.map(line));
}

function facts(alarm) {
  const { severity, site, labels, ended_ms: endedMs, acknowledged_by: person } = alarm;
  return [
    severity !== "critical" && severity,
    site,
    ...Object.entries(labels).map((pair) => pair.join("=")),
    person && `acknowledged by ${person}, ${brief(alarm.acknowledged_ms)}`,
    endedMs && `ended ${brief(endedMs)}`,
  ]
    .filter(Boolean)
    .join(" · ");
}

async function acknowledge({ name, title, alarm }) {
  await post("things/acknowledge", {}, JSON.stringify({ names: [name], alarm }));
  return `The alarm of ${title ?? name} is acknowledged.`;
}

function notificationCard({ notifications, sinks }) {
  const sinkOf = ({ sink }) => sinks.find(({ name }) => name === sink);
  const line = (one) => {
    const { name, server, format } = one;
    const { state = "unknown", cause = null, queued = 0 } = sinkOf(one) ?? {};
    const waiting = queued > 0 && `; ${counted(queued, "alarm")} waiting`;
    const drop = () => remove(path(name)).then(() => `The notification ${name} is removed.`);
    return h(
      "li",
      {},
      h(
        "p",
        {},
        h("b", {}, name),
        " ",
        ui.badge(state),
        h("small", {}, `${FORMATS[format] ?? format} at ${server}`, waiting),
        cause && h("small", {}, cause),
      ),
      ui.row(
        hasRole("operator") && button("Send a test alarm", () => test(name)),
        hasRole("admin") && dangerButton("Remove", `Remove the notification ${name}?`, drop),
      ),
    );
  };
  return ui.cardWith(
    "Notifications",
    hasRole("admin") && primaryButton("Add a notification", add),
    notifications.length > 0
      ? h("ul.settings", {}, notifications.map(line))
      : ui.empty("No person gets these alarms yet. A notification posts each of them to a chat."),
  );
}

function add() {
  const save = async ({ name, url, format }) => {
    await create(path(name), JSON.stringify({ url, format }));
    return `The notification ${name} is saved. Send a test alarm to try it.`;
  };
  ask(
    "Add a notification",
    "Save",
    save,
    select("Service", "format", FORMATS),
    input("Address", "url", { required: true, placeholder: "https://ntfy.sh/my-secret-topic" }),
    ui.hint("For a server with a login, write https://user:password@server/topic."),
    input("Name", "name", { required: true, value: "phone" }),
    ui.hint("It gets each failure, each recovery, and one reminder of a failure that lasts."),
  );
}

async function test(name) {
  const { failure } = await post(path(name, "/test"));
  if (failure) throw new Error(`The test alarm has not arrived: ${failure}`);
  return `${name} has accepted the test alarm.`;
}
