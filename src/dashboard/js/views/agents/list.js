// All agents, filtered, sorted and paged by the manager.

import { can } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionMenu } from "../../ui/action.js";
import { stateBadge } from "../../ui/badge.js";
import { icon } from "../../ui/icons.js";
import { empty, pageHeader } from "../../ui/layout.js";
import { pagedTable, selectorInput } from "../../ui/table.js";
import { age, labelList, objectLink, reasonText } from "../../ui/text.js";
import { namespaceFilter } from "../namespaces/filter.js";
import { pause, remove, restart, resume, scale, start, stop } from "./actions.js";
import { rolloutBadge } from "./rollout.js";

/**
 * @typedef {import("./actions.js").Status & {id: string, kind: string, reason: string, replicas: number, ready: number,
 *   generation: number, restarts: number, labels: Record<string, string>, deployed_at: number}} Row
 */

/** @param {Row} row */
function menu(row) {
  const actions = [scale(row, row.replicas), restart(row), pause(row), resume(row), start(row), stop(row), remove(row)];
  return actionMenu(`Actions for ${row.name}`, actions);
}

/** @type {import("../../ui/table.js").Column<Row>[]} */
const COLUMNS = [
  {
    title: "Name",
    sort: "name",
    cell: (row) => [objectLink("agent", row.name), row.kind === "job" && [" ", h("span.tag", "job")]],
  },
  { title: "State", sort: "state", cell: (row) => h("span.row", stateBadge(row), rolloutBadge(row.rollout)) },
  { title: "Ready", sort: "ready", numeric: true, cell: (row) => `${count(row.ready)}/${count(row.replicas)}` },
  { title: "Restarts", sort: "restarts", numeric: true, optional: true, cell: (row) => count(row.restarts) },
  { title: "Reason", wide: true, optional: true, cell: (row) => reasonText(row.reason) },
  { title: "Labels", optional: true, cell: (row) => labelList(row.labels, 1) },
  { title: "Deployed", sort: "deployed_at", optional: true, cell: (row) => age(row.deployed_at) },
  { title: "", cell: menu },
];

/** @type {import("../../core/page.js").View} */
export default function agentsView(page) {
  const deploy = can("operator") && h("a.button.primary", { href: href("/deploy") }, icon("plus"), "Deploy");
  const list = pagedTable(page, {
    path: "/tables/agents",
    label: "Agents",
    columns: COLUMNS,
    key: (row) => row.id,
    filters: () => [namespaceFilter(page), selectorInput(page)],
    empty: empty({
      icon: "agent",
      title: "No agents yet",
      text: "An agent is a program that Quorate keeps running. Deploy a spec, or upload the project in your current directory:",
      command: ["deploy"],
    }),
  });
  return () => [pageHeader({ title: "Agents", actions: deploy }), list.render()];
}
