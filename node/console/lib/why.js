// Asks `why` at the node that judges a client. A site has its own logins, rules and refusals.

import { get, optional } from "./api.js";
import { query } from "./route.js";
import { state } from "./state.js";
import { banner, hint } from "./widgets.js";

/**
 * `node` is the one that has answered. `note` says so, if the place of the client is a site.
 * @param {string | null | undefined} place
 * @param {Record<string, string>} params
 */
export async function askWhy(place, params) {
  const { node, nodes } = state.cluster ?? { node: "This node", nodes: [] };
  const isMember = nodes.some(({ name }) => name === place);
  const path = `sites/${encodeURIComponent(place ?? "")}`;
  if (!place || isMember || !(await get(path).catch(optional))) {
    return { why: await get("why", params), node, note: null };
  }
  const answer = await get(`${path}/request`, { target: `/api/v1/why${query(params)}` }).catch(
    optional,
  );
  if (answer?.status === 200) {
    return {
      why: answer.body,
      node: place,
      note: hint(`This is the answer of the site ${place}.`),
    };
  }
  const text = `The site ${place} does not answer. This is the answer of ${node}, and the site may judge otherwise.`;
  return { why: await get("why", params), node, note: banner("warn", text) };
}
