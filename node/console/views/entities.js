// Entities: where each kind runs, the state of one key, and the messages that have failed.

import { absent, get, post, remove } from "../lib/api.js";
import { counted, duration, number } from "../lib/format.js";
import { button, dangerButton, form, input, primaryButton } from "../lib/forms.js";
import { gallery, item } from "../lib/gallery.js";
import { go } from "../lib/route.js";
import { hasRole } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 2;

const path = (kind, tail) => `entities/${encodeURIComponent(kind)}/${tail}`;
const isSingleton = ({ topic }) => !topic.includes("{key}");

export async function load({ kind, key }) {
  const { kinds } = await get("entities");
  const chosen = kinds.find(({ name }) => name === kind) ?? kinds[0];
  if (!chosen?.figures || !hasRole("operator")) return { kinds, chosen };
  const parked = await get(path(chosen.name, "parked"));
  const isAsked = Boolean(key) || isSingleton(chosen);
  const entity = isAsked && (await get(path(chosen.name, "key"), { key }).catch(absent));
  return { kinds, chosen, parked, key, isAsked, entity };
}

export function render({ kinds, chosen, parked, key, isAsked, entity }) {
  if (!chosen) return ui.card("Entities", ui.empty("No program has entities here."));
  const all = gallery("Entities", kinds.map(kindItem));
  if (!parked) return [all, chosen.figures && ui.card(chosen.name, ui.needsRole("operator"))];
  return [all, keyCard(chosen, key, isAsked, entity), failures(chosen.name, parked)];
}

function kindItem(kind) {
  const { figures } = kind;
  const figure = (value) => (figures ? number(value) : "unknown");
  const facts = {
    Runner: kind.runner ?? "none",
    Keepers: figures?.keepers.join(", ") ?? "unknown",
    Keys: figure(figures?.keys),
    Queued: number(kind.queued),
    Parked: figure(figures?.parked),
    "Set aside": figure(figures?.set_aside),
  };
  const open = ui.row(ui.link(`Open ${kind.name}`, "entities", { kind: kind.name }));
  return item(kind, kind.topic, kind.cause, facts, open);
}

function keyCard(kind, key, isAsked, entity) {
  const show = ({ key }) => go("entities", { kind: kind.name, key });
  const search = !isSingleton(kind) && form("Show", show, input("Key", "key", { value: key ?? "" }));
  const title = ["State of", kind.name, key].filter(Boolean).join(" ");
  if (!entity) return ui.card(title, search, isAsked && ui.empty("This key has no state."));
  const reminders = ui.table("reminders", entity.reminders, {
    Reminder: ({ name }) => name || "start",
    "Due in": ({ due_in_ms: ms }) => (ms === null ? "at the next retry" : duration(ms)),
    Period: ({ period_ms: ms }) => duration(ms),
  });
  const text = JSON.stringify(entity.state, null, 2);
  const state = ui.payload({ payload: text, payload_hex: null, payload_bytes: 0 });
  return ui.card(title, search, entity.cause && ui.banner("warn", entity.cause), state, reminders);
}

function failures(kind, { keys, messages, failing_keys: failing, set_aside: aside }) {
  const retry = (key) => async () => {
    const { count } = await post(path(kind, "parked/retry"), { key });
    return `Trying ${counted(count, "message")} again.`;
  };
  const question = `Delete the ${counted(aside, "message")} that ${kind} has set aside?`;
  const drop = aside > 0 && dangerButton("Delete", question, () => remove(path(kind, "parked")));
  const controls = failing + aside > 0 && ui.row(drop, primaryButton("Retry all", retry(null)));
  return ui.cardWith(
    `Failures of ${kind}`,
    controls,
    ui.table("failing keys", keys, {
      Key: ({ key }) => ui.link(key || kind, "entities", { kind, key }),
      Parked: ({ parked }) => number(parked),
      Cause: ({ cause }) => cause,
      Action: ({ key }) => button("Retry", retry(key)),
    }),
    ui.table("messages that are set aside", messages, {
      Topic: ({ topic }) => ui.code(topic),
      Age: ({ age_ms: ms }) => duration(ms),
      Payload: ({ payload }) => ui.payload({ payload, payload_hex: null, payload_bytes: 0 }),
      Cause: ({ cause }) => cause,
    }),
  );
}
