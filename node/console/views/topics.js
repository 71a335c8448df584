// Topics: their tree with the last values, the live messages of a filter, retained messages, and publishing.

import { TopicTree } from "../drawings/topic_tree.js";
import { get, optional, post, remove } from "../lib/api.js";
import { bytes, counted, exactTime, moment } from "../lib/format.js";
import { button, checkbox, dangerButton, form, input, select } from "../lib/forms.js";
import { currentRoute, go } from "../lib/route.js";
import { hasRole, now, update } from "../lib/state.js";
import { FILTERS_MAX, setTail } from "../lib/stream.js";
import * as ui from "../lib/widgets.js";

export const RELOAD_S = 5;
const MESSAGES_MAX = 250;
const PAYLOAD_BYTES_MAX = 65_536;
// Each retained payload takes a request. The next load fetches further ones.
const FETCHED_MAX = 25;
const FETCHED_BYTES_MAX = 4_096;

let tail = null;
let opened = null;

export async function load({ filter, after }) {
  // This request also checks the filter. A bad one would end the tail that all tabs share.
  const page = await get("retained", { filter: filter ?? "#", after }).catch(withMistake);
  const { view, params } = currentRoute();
  if (page.mistake || view !== "topics" || params.filter !== filter) return page;
  if (!tail || tail.filter !== filter) follow(filter);
  await fillTree(tail.tree, filter ?? "#", page.retained);
  return page;
}

function withMistake(error) {
  if (error.status !== 400) throw error;
  return { mistake: error.message };
}

/** The history has the last values of recorded topics, also those of other nodes. */
async function fillTree(tree, topic, retained) {
  const last =
    hasRole("operator") && (await get("history/last", { topic, limit: 1_000 }).catch(optional));
  for (const { timestamp, bytes, ...message } of last?.values ?? []) {
    tree.remember({ ...message, wall_ms: timestamp, payload_bytes: bytes });
  }
  const isMissing = ({ topic, accepted_wall_ms, payload_bytes }) =>
    tree.lacks(topic, accepted_wall_ms) && payload_bytes <= FETCHED_BYTES_MAX;
  const fetched = retained
    .filter(isMissing)
    .slice(0, FETCHED_MAX)
    .map(async ({ topic }) => {
      const answer = await get("retained/message", { topic });
      tree.remember({ topic, wall_ms: answer.lastModifiedTime, ...decoded(atob(answer.payload)) });
    });
  await Promise.allSettled(fetched);
}

export function leave() {
  setTail(null);
  tail = opened = null;
}

export function render(page, params) {
  const filter = input("Filter", "filter", { value: params.filter ?? "#", required: true });
  const chooser = form("Follow", (values) => go("topics", values), filter);
  if (page.mistake) return [ui.card("Live messages", chooser, ui.banner("bad", page.mistake))];
  const tree = ui.card("Last values", tail.tree.render());
  return [
    ui.columns(
      params.filter ? "even" : "wide-left",
      tree,
      ui.card("Live messages", chooser, messages()),
    ),
    hasRole("operator") && ui.card("Publish", publishForm()),
    retained(page, params),
  ];
}

function follow(filter) {
  tail = { filter, messages: [], skipped: 0, isOpen: false, tree: new TopicTree() };
  setTail(hasRole("operator") && filter, ({ messages, skipped }) => {
    tail.isOpen = true;
    tail.skipped += skipped;
    tail.messages = [...messages.toReversed(), ...tail.messages].slice(0, MESSAGES_MAX);
    tail.tree.count(messages.map(({ topic }) => topic));
    for (const message of messages) tail.tree.remember(message);
    update();
  });
}

function messages() {
  if (!hasRole("operator")) return ui.needsRole("operator");
  if (!tail.filter) return ui.empty("Follow a filter to see its messages from all nodes.");
  if (!tail.isOpen) return ui.empty(`Subscribing… A browser follows up to ${FILTERS_MAX} filters.`);
  const skipped = `List and tree are a sample: ${counted(tail.skipped, "message")} skipped.`;
  return [
    tail.skipped > 0 && ui.banner("warn", skipped),
    ui.table("messages so far", tail.messages, {
      Time: (message) => ui.muted(exactTime(message.wall_ms)),
      Topic: (message) => [message.topic, " ", message.retain && ui.badge("retained")],
      Payload: ui.payload,
      QoS: ui.numeric((message) => message.qos),
    }),
  ];
}

function publishForm() {
  const publish = async ({ payload, ...params }) => {
    await post("publish", params, payload);
    return `Published to ${params.topic}.`;
  };
  return form(
    "Publish",
    publish,
    input("Topic", "topic", { required: true, placeholder: "plant/7/temp" }),
    input("Payload", "payload"),
    select("QoS", "qos", ["0", "1", "2"], "1"),
    checkbox("Retain", "retain"),
  );
}

function retained({ retained, next }, { filter }) {
  const clear = ({ topic }) =>
    dangerButton("Clear", `Clear ${topic}?`, async () => {
      await remove("retained", { topic });
      tail?.tree.remember({ topic, wall_ms: now(), payload_bytes: 0 });
    });
  const table = ui.table("retained messages", retained, {
    Topic: (message) => message.topic,
    Payload: retainedPayload,
    Published: (message) => moment(message.accepted_wall_ms),
    Action: hasRole("operator") && clear,
  });
  return ui.card(
    "Retained",
    table,
    next && ui.link("Next page", "topics", { filter, after: next }),
  );
}

function retainedPayload({ topic, accepted_wall_ms, payload_bytes }) {
  if (opened?.topic === topic && opened.wallMs === accepted_wall_ms) return ui.payload(opened);
  return button(`Show ${bytes(payload_bytes)}`, async () => {
    const answer = await get("retained/message", { topic });
    opened = { topic, wallMs: answer.lastModifiedTime, ...decoded(atob(answer.payload)) };
  });
}

function decoded(binary) {
  const start = Uint8Array.from(binary.slice(0, PAYLOAD_BYTES_MAX), (byte) => byte.charCodeAt(0));
  const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  const payload_bytes = binary.length;
  try {
    return {
      payload_bytes,
      payload: decoder.decode(start, { stream: start.length < payload_bytes }),
    };
  } catch {
    const digits = Array.from(start, (byte) => byte.toString(16).padStart(2, "0"));
    return { payload_bytes, payload_hex: digits.join("") };
  }
}
