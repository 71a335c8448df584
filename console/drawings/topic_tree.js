// The levels of the topics seen so far, each with the rate of its messages.

import { h } from "../lib/dom.js";
import { number, rate, sum } from "../lib/format.js";
import { empty, hint, muted, scroller } from "../lib/widgets.js";

const BRANCHES_MAX = 1_000;
const DEPTH_MAX = 12;
const RATE_SECONDS = 5;

const byName = new Intl.Collator("en", { numeric: true });

export class TopicTree {
  #top = new Map();
  #branches = [];

  /** Returns the branches on the topic's path. */
  add(topic) {
    const path = [];
    for (const name of topic.split("/", DEPTH_MAX)) {
      const siblings = path.at(-1)?.children ?? this.#top;
      if (!siblings.has(name)) {
        if (this.#branches.length >= BRANCHES_MAX) break;
        siblings.set(name, { name, children: new Map(), counts: [0] });
        this.#branches.push(siblings.get(name));
      }
      path.push(siblings.get(name));
    }
    return path;
  }

  /** Counts the topics of one second. */
  count(topics) {
    for (const branch of this.#branches)
      branch.counts = [0, ...branch.counts].slice(0, RATE_SECONDS);
    for (const branch of topics.flatMap((topic) => this.add(topic))) branch.counts[0] += 1;
  }

  render() {
    if (this.#top.size === 0) return empty("No topics so far.");
    const isFull = this.#branches.length >= BRANCHES_MAX;
    return [
      scroller("topics", h("div.topic-tree", {}, level(this.#top))),
      isFull && hint(`The tree ends at ${number(BRANCHES_MAX)} entries. Narrow the filter.`),
    ];
  }
}

function level(branches) {
  const sorted = [...branches.values()].sort((a, b) => byName.compare(a.name, b.name));
  return h("ul", {}, sorted.map(item));
}

function item({ name, children, counts }) {
  const perSecond = sum(counts) / counts.length;
  const label = [
    name.trim() ? name : muted("(blank)"),
    perSecond > 0 && h("small", {}, rate(perSecond)),
  ];
  if (children.size === 0) return h("li", {}, h("p", {}, label));
  return h(
    "li",
    { key: name },
    h("details", { open: true }, h("summary", {}, label), level(children)),
  );
}
