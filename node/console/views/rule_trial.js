// Tests the rule in the editor against the history or a pasted message. No action is carried out.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { counted, date, moment, number, words } from "../lib/format.js";
import { input, select } from "../lib/forms.js";
import { now, update } from "../lib/state.js";
import * as ui from "../lib/widgets.js";

const SOURCES = {
  "24h": "The last 24 hours",
  yesterday: "Yesterday",
  "1h": "The last hour",
  pasted: "A pasted message",
};
const MESSAGES_MAX = 100_000;
/** Characters in one request. A request has a limit of 4 MB by default. */
const BATCH_CHARS_MAX = 1_000_000;
const ROWS_MAX = 100;

let outcome;

export function forgetTrial() {
  outcome = undefined;
}

export function trialFields(source = "24h") {
  return [
    select("Test against", "source", SOURCES, source),
    source === "pasted" && input("Topic", "topic", { placeholder: "plant/7/data" }),
    source === "pasted" && input("Payload", "payload", { placeholder: '{"t": 21.5}' }),
  ];
}

/** `name` is undefined for a new rule. */
export async function trial(name, rule, { source, topic, payload }) {
  const own = {
    name,
    count: 0,
    batches: 0,
    verdicts: new Map(),
    rows: [],
    others: [],
    notes: [],
    isDone: false,
  };
  outcome = own;
  const test = async (messages) => {
    const path = `rules/${encodeURIComponent(name ?? "new-rule")}/test`;
    const { verdicts } = await post(path, {}, JSON.stringify({ rule, messages }));
    collect(own, messages, verdicts);
    update();
  };
  try {
    if (source === "pasted") await test([{ topic, payload, timestamp: now() }]);
    else await replay(own, { topic: filterOf(rule.sql), ...period(source) }, test);
    own.isDone = true;
  } catch (error) {
    if (outcome === own) outcome = undefined;
    throw error;
  }
}

export function trialResult(name) {
  if (!outcome || outcome.name !== name) return null;
  const { count, verdicts, rows, others, notes, isDone } = outcome;
  const counts = [...verdicts].map(([verdict, times]) => `${number(times)} ${words(verdict)}`);
  const summary = `${isDone ? "Tested" : "Testing…"} ${counted(count, "message")}`;
  const shown = rows.length > 0 ? rows : others;
  const table = ui.table("results", shown, {
    Time: (row) => moment(row.window_end ?? row.input?.timestamp),
    Topic: (row) => ui.code(row.topic),
    Payload: (row) => row.input && text(row.input),
    Verdict: (row) => ui.badge(row.verdict),
    Result: (row) => (row.results?.length > 0 ? row.results.map(text) : row.reasons.join("; ")),
    "Would go to": (row) => row.outputs?.map(({ action, to }) => `${action} ${to}`).join(", "),
  });
  return h(
    "div.stack",
    {},
    h(
      "div",
      { role: "status" },
      ui.banner(
        "accent",
        [summary, counts.join(", ")].filter(Boolean).join(": "),
        ". No action was carried out.",
      ),
    ),
    notes.map((note) => ui.hint(note)),
    shown.length === ROWS_MAX && ui.hint(`These are the first ${ROWS_MAX} results.`),
    shown.length > 0 && table,
  );
}

function text(content) {
  return ui.payload({ ...content, payload_bytes: 0 });
}

async function replay(own, selection, test) {
  const range = { ...selection, limit: 1_000 };
  let batch = [];
  let after;
  let [chars, read] = [0, 0];
  do {
    const page = await get("history/messages", { ...range, after });
    if (outcome !== own) return;
    for (const message of page.messages) {
      const size = JSON.stringify(message).length;
      if (chars + size > BATCH_CHARS_MAX && batch.length > 0) {
        await test(batch);
        batch = [];
        chars = 0;
      }
      batch.push(message);
      chars += size;
    }
    read += page.messages.length;
    after = page.next;
    if (read === 0 && !after && page.note) own.notes.push(page.note);
    const silent = `No answer from ${page.unanswered.join(", ")}.`;
    if (page.unanswered.length > 0 && !own.notes.includes(silent)) own.notes.push(silent);
  } while (after && read < MESSAGES_MAX);
  if (after)
    own.notes.push(
      `The test ends at ${date(batch.at(-1)?.timestamp)}. For more, use outpost rule test.`,
    );
  // Also without messages, because the node then names a mistake in the SQL.
  await test(batch);
  if (own.batches > 1)
    own.notes.push(
      `The messages were tested in ${own.batches} parts. Windows and state start anew in each part.`,
    );
}

function period(source) {
  if (source !== "yesterday") return { since: now() - parseInt(source) * 3_600_000 };
  const midnight = new Date(now());
  const until = midnight.setHours(0, 0, 0, 0);
  return { since: midnight.setDate(midnight.getDate() - 1), until };
}

/** The rule's filter, if it has only one. Otherwise the rule gets all topics and chooses itself. */
function filterOf(sql) {
  const found = [...sql.matchAll(/\bFROM\s*(['"])(.*?)\1(\s*,)?/gi)];
  return found.length === 1 && !found[0][3] ? found[0][2] : undefined;
}

function collect(own, messages, verdicts) {
  own.count += messages.length;
  own.batches += 1;
  for (const one of verdicts) {
    own.verdicts.set(one.verdict, (own.verdicts.get(one.verdict) ?? 0) + 1);
    const rows = one.verdict === "fired" || one.verdict === "failed" ? own.rows : own.others;
    if (rows.length < ROWS_MAX) rows.push({ ...one, input: messages[one.message - 1] });
  }
}
