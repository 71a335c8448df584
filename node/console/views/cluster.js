// Cluster: the map, the rates, and the messages that wait for a link.

import { chart } from "../drawings/chart.js";
import { map } from "../drawings/map.js";
import { bytes, duration, moment, number, rate, seconds, sum } from "../lib/format.js";
import { state } from "../lib/state.js";
import { badge, card, columns, empty, hint, numeric, stack, table, tiles } from "../lib/widgets.js";
import { attention, hasSites } from "../overview.js";

const RATES = [
  { label: "received", column: 1, tone: "accent" },
  { label: "sent", column: 2, tone: "second" },
];
const OUTBOX = [{ label: "messages", column: 3, tone: "warn" }];
const CONNECTIONS = [{ label: "connected", column: 4, tone: "good" }];

export function render() {
  const { cluster } = state;
  return [
    attention(),
    totals(cluster.nodes.filter((node) => node.state === "up" || node.from_lab)),
    columns("wide-left", card("Map", map(cluster), hint(caption(cluster))), charts(cluster)),
    card("Nodes", nodeTable(cluster.nodes)),
    card("Room", room(cluster.nodes), hint("Times are at the rate of the last ten minutes.")),
    columns("even", card("Problems", problems(cluster)), card("Links", linkChanges(cluster))),
  ];
}

function totals(nodes) {
  const total = (name) => sum(nodes.map((node) => node.figures?.[name]));
  const totalRate = (name) => rate(sum(nodes.map((node) => node.rates?.[name])));
  return tiles(
    ["Clients", number(total("connections"))],
    ["Received", totalRate("received")],
    ["Sent", totalRate("sent")],
    ["Waiting for peers", number(total("outbox")), total("outbox") > 0 && "warn"],
    ["Dropped", number(total("dropped")), total("dropped") > 0 && "warn"],
    ["Unexplained", number(total("missing")), total("missing") === 0 ? "good" : "bad"],
  );
}

function caption({ node, nodes }) {
  if (hasSites()) return "The map has the members. The page Sites has their sites.";
  if (nodes.length === 1) return "This node has no peers.";
  if (nodes.some((peer) => peer.from_lab)) {
    return "Both sides keep serving their devices. The lab carries the far side’s figures around the cut.";
  }
  if (nodes.every(({ state }) => state === "up"))
    return "Rates are messages from each node’s own clients.";
  return `${node} keeps serving its devices. Stored messages cross when the link is back.`;
}

function charts({ node, nodes, wall_ms }) {
  const titled = (title, series) => card(title, chart(state.points, wall_ms, series));
  return stack(
    titled(`Messages a second at ${node}`, RATES),
    nodes.length > 1
      ? titled(`Waiting on disk at ${node}`, OUTBOX)
      : titled("Clients", CONNECTIONS),
  );
}

function nodeTable(nodes) {
  const owedTo = ({ name }) => sum(nodes.map((node) => node.figures?.owed?.[name]?.messages));
  return table("nodes", nodes, {
    Node: (node) => node.name,
    State: (node) => badge(node.state === "up" ? (node.figures?.status ?? "up") : "unreachable"),
    Path: path,
    Clients: numeric((node) => number(node.figures?.connections)),
    Received: numeric((node) => rate(node.rates?.received)),
    Sent: numeric((node) => rate(node.rates?.sent)),
    Queued: numeric((node) => number(node.figures?.queued)),
    "Waiting for it": numeric((node) => number(owedTo(node))),
    Memory: numeric((node) => bytes(node.figures?.resident_bytes)),
    Uptime: numeric((node) => seconds(node.figures?.uptime_s)),
    Version: (node) => node.figures?.version,
  });
}

function room(nodes) {
  const backlogs = ({ figures }) => [
    ...Object.entries(figures?.largest_queue ?? {}).map(([id, size]) => [`client ${id}`, size]),
    ...Object.entries(figures?.owed ?? {}).map(([peer, owed]) => [`peer ${peer}`, owed.bytes]),
  ];
  return table("room", nodes, {
    Node: (node) => node.name,
    "Backlog full in": numeric(({ figures }) =>
      figures?.full_in_s === 0 ? badge("full", "bad") : seconds(figures?.full_in_s),
    ),
    "Drained in": numeric((node) => seconds(node.figures?.drained_in_s)),
    "Largest backlogs": (node) => largest(backlogs(node)),
    "Most memory": (node) => largest(Object.entries(node.figures?.memory ?? {})),
  });
}

/** For example `retained 12 MB, sessions 3 MB`. */
function largest(sizes) {
  const first = sizes
    .filter(([, size]) => size > 0)
    .sort(([, one], [, other]) => other - one)
    .slice(0, 3);
  return first.map(([name, size]) => `${name} ${bytes(size)}`).join(", ") || "–";
}

function path(node) {
  if (node.own) return "this node";
  if (node.state !== "up") return node.figures && `last answer ${seconds(node.age_ms / 1e3)} ago`;
  return node.via.length > 0
    ? `via ${node.via.join(", ")}`
    : `${node.transport}, ${duration(node.rtt_ms)}`;
}

/** The list of `outpost status`. */
function problems({ node }) {
  if (!state.problems) return empty("The node has not sent its problems yet.");
  return table("problems", state.problems, {
    Level: ({ level }) => badge(level, { error: "bad", warning: "warn" }[level] ?? ""),
    Since: (one) => moment(one.since_wall_ms),
    Node: (one) => one.member ?? node,
    Cause: (one) => `${one.part}: ${one.cause}`,
    Remedy: (one) => one.remedy,
  });
}

function linkChanges({ changes }) {
  return table("changes of links", changes, {
    Time: (change) => moment(change.wall_ms),
    Peer: (change) => change.node,
    Link: (change) => [badge(change.up ? "up" : "down"), change.via && ` via ${change.via}`],
  });
}
