// Changes of the supervision of devices: pauses, labels and limits of silence.

import { post } from "../../lib/api.js";
import { ask } from "../../lib/dialog.js";
import { counted } from "../../lib/format.js";
import { input, select } from "../../lib/forms.js";
import { go } from "../../lib/route.js";
import { hint } from "../../lib/widgets.js";

const PAUSES = {
  3600: "an hour",
  28800: "8 hours",
  86400: "a day",
  604800: "a week",
  "": "until resumed",
};

const subject = (names) => (names.length === 1 ? names[0] : counted(names.length, "device"));
const change = (verb, body) => post(`things/${verb}`, {}, JSON.stringify(body));

export function pause(names) {
  const save = async ({ for_s, reason }) => {
    await change("pause", { names, for_s: Number(for_s) || null, reason: reason || null });
    return `The alarms of ${subject(names)} are paused.`;
  };
  const fields = [
    select("For", "for_s", PAUSES),
    input("Reason", "reason", { placeholder: "maintenance" }),
  ];
  ask(`Pause the alarms of ${subject(names)}`, "Pause them", save, fields);
}

export async function resume(names) {
  await change("resume", { names });
  return `The alarms of ${subject(names)} are on again.`;
}

export function label(names) {
  const save = async ({ key, value }) => {
    await change("label", { names, labels: { [key]: value || null } });
    return `The label ${key} of ${subject(names)} is ${value ? "set" : "removed"}.`;
  };
  const key = input("Label", "key", { required: true, placeholder: "room" });
  const value = input("Value", "value", { placeholder: "pump house" });
  ask(
    `Label ${subject(names)}`,
    "Save",
    save,
    key,
    value,
    hint("An empty value removes the label."),
  );
}

export function limitSilence({ name, limit, silent_after_s }) {
  const save = async ({ seconds }) => {
    await change("watch", { names: [name], silent_after_s: Number(seconds) || null });
    return `The limit of ${name} is changed.`;
  };
  const value = limit === "configured" ? silent_after_s : null;
  const field = input("Seconds without a message", "seconds", { type: "number", min: 1, value });
  ask(
    `When is ${name} silent?`,
    "Save",
    save,
    field,
    hint("Without a number, the node learns the device’s pace."),
  );
}

export async function forget(name) {
  await change("forget", { names: [name] });
}

/** Makes a client id a device. */
export async function watch(name) {
  await change("watch", { names: [name] });
  go("device", { name });
}
