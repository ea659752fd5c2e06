// The managers, their leader and their quorum.

import { quorumOf } from "../../app/cluster.js";
import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { icon } from "../../ui/icons.js";
import { card } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { NONE, reasonText } from "../../ui/text.js";

/** @typedef {import("../../app/cluster.js").Status} Status */

/** @param {Status | undefined} status */
export function quorumFigure(status) {
  const label = h("a.stat-label", { href: href("/topology") }, "Managers");
  if (!status) return h("section.stat.figure", label);
  const { voters, healthy, needed, holds } = quorumOf(status);
  const spare = healthy - needed;
  const tone = holds ? (healthy < voters || !spare ? "warn" : "ok") : "bad";
  const margin = spare ? `Quorum survives ${plural(spare, "failure")}` : "Quorum survives no further failure";
  const segments = status.managers.map((manager) => h("span", { class: `spacer tone-${manager.healthy ? "ok" : "bad"}` }));
  return h(
    "section.stat.figure",
    { "aria-label": "Managers" },
    label,
    h("span.stat-value", healthy, h("small", ` of ${voters} healthy`)),
    h("span.state-bar", { "aria-hidden": true }, segments),
    h(
      "div.state-links",
      h("span", { class: `tone-${tone}` }, icon(tone), holds ? margin : "No quorum"),
      holds && h("span.tone-info", icon("leader"), `Manager ${status.leader} leads`),
    ),
  );
}

/**
 * @param {number} id
 * @returns {import("../../ui/action.js").Action}
 */
function transfer(id) {
  return {
    label: "Make leader",
    role: "admin",
    title: `Make manager ${id} the leader`,
    description: "Writes pause for a moment. No agent is restarted.",
    command: () => ["cluster", "transfer", "--to", id],
    request: () => ({ method: "POST", path: "/cluster/transfer", body: { to: id }, key: null }),
    done: () => `Manager ${id} is now the leader`,
  };
}

/** @param {{leader: boolean, voter: boolean}} manager */
export function roleOf({ leader, voter }) {
  if (leader) return h("span.badge.tone-info", icon("leader"), "Leader");
  return h("span.muted", voter ? "Follower" : "Learner");
}

/** @param {Status} status */
export function managersCard({ managers, term }) {
  return card(
    { title: "Managers", flush: true, actions: h("span.help", `Term ${count(term)}`) },
    table({
      label: "Managers",
      rows: managers,
      key: (manager) => manager.id,
      columns: [
        { title: "Name", cell: ({ id }) => h("strong", `Manager ${id}`) },
        { title: "Role", cell: roleOf },
        { title: "State", cell: ({ healthy }) => (healthy ? badge("healthy") : badge("unhealthy", { tone: "bad" })) },
        { title: "Address", optional: true, cell: ({ api }) => h("span.mono", api) },
        { title: "Release", optional: true, cell: ({ release }) => release ?? NONE },
        { title: "Revision", numeric: true, optional: true, cell: ({ applied }) => (applied === null ? NONE : count(applied)) },
        { title: "Problem", wide: true, optional: true, cell: (row) => reasonText(row.reason ?? row.no_room ?? "–") },
        { title: "", cell: (row) => actionButton(row.voter && row.healthy && !row.leader && transfer(row.id), { small: true }) },
      ],
    }),
  );
}
