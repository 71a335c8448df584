// Clients: the sessions of all nodes, or one of them.

import { absent, get } from "../lib/api.js";
import { bytes, counted, number, rate, sum } from "../lib/format.js";
import { form, input, select } from "../lib/forms.js";
import { go } from "../lib/route.js";
import { state } from "../lib/state.js";
import * as ui from "../lib/widgets.js";
import { hasSites } from "../overview.js";
import { clientDetails } from "./client.js";

export const RELOAD_S = 2;

const ORDERS = {
  id: "Client id",
  queued: "Longest queue",
  rate: "Highest rate",
  bytes: "Most bytes",
  dropped: "Most dropped",
  refused: "Most refused",
};

export function load({ id, node, prefix, sort, top }) {
  if (id) return get(node ? "cluster/client" : "client", { node, id }).catch(absent);
  return get("cluster/clients", { node, prefix, sort, top });
}

export function render(data, params) {
  if (params.id) return clientDetails(data, params);
  const { clients, total, unanswered } = data;
  const title = `${number(clients.length)} of ${counted(total, "client")}`;
  const ofSites =
    hasSites() &&
    ui.hint(
      "The clients of sites are not listed. ",
      ui.code("outpost client ls --site NAME"),
      " lists them.",
    );
  return [ui.unanswered(unanswered), ui.card(title, search(params), ofSites, clientTable(clients))];
}

function search(params) {
  const nodes = Object.fromEntries(state.cluster.nodes.map(({ name }) => [name, name]));
  return form(
    "Show",
    (values) => go("clients", values),
    input("Client id begins with", "prefix", { value: params.prefix }),
    select("Node", "node", { "": "All members", ...nodes }, params.node ?? ""),
    select("Order", "sort", ORDERS, params.sort),
    select("Rows", "top", { 50: "50", 500: "500" }, params.top),
  );
}

function clientTable(clients) {
  const traffic = ({ connection: link }) => link && bytes(link.bytes_received + link.bytes_sent);
  return ui.table("clients", clients, {
    Client: ({ client_id: id, node }) => ui.link(id, "clients", { node, id }),
    Node: (client) => client.node,
    State: (client) => [ui.badge(client.state), client.full && ui.badge("queue full")],
    User: (client) => client.user,
    Address: (client) => client.connection?.address,
    "Mean rate": ui.numeric((client) => rate(client.rate)),
    Traffic: ui.numeric(traffic),
    Queued: ui.numeric((client) => number(client.queued)),
    Dropped: ui.numeric(({ dropped }) => dropped && number(sum(Object.values(dropped)))),
    Refused: ui.numeric((client) => number(client.refused)),
  });
}
