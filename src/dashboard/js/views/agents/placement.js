// Why each container can or cannot take the agent.

import { path, withQuery } from "../../api/client.js";
import { isScoped } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { words } from "../../core/format.js";
import { badge } from "../../ui/badge.js";
import { card, empty, keyValues, loaded } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { commandLine, NONE, objectLink, reasonText } from "../../ui/text.js";
import { describeResources } from "./replicas.js";

/** @typedef {import("./types.js").Verdict} Verdict */

const MAX_CONTAINERS = 100;

/** @param {Verdict} verdict */
function verdictBadge({ fits, why }) {
  if (why.verdict === "here") return badge("here", { label: "Placed here", tone: "ok" });
  return badge(why.verdict, { tone: fits ? "busy" : "warn" });
}

/** @type {import("../../ui/table.js").Column<Verdict>[]} */
const COLUMNS = [
  { title: "Container", cell: (row) => objectLink("container", row.container_name ?? row.container) },
  { title: "Verdict", cell: verdictBadge },
  { title: "Explanation", wide: true, cell: (row) => h("div.wrap", reasonText(row.verdict)) },
];

/** @param {{by: string, agent?: string | null}[]} [rules] */
function affinities(rules = []) {
  return rules.map(({ by, agent }) => `${agent ?? "its own replicas"} by ${by}`).join(", ");
}

/** @param {Record<string, any>} spec */
function requirements(spec) {
  return keyValues([
    ["Resources", describeResources(spec) || NONE],
    ["Constraints", spec.constraints ? h("code", spec.constraints) : NONE],
    ["Strategy", words(spec.strategy)],
    spec.spread && ["Spread by", spec.spread],
    affinities(spec.affinity) && ["Near", affinities(spec.affinity)],
    affinities(spec.anti_affinity) && ["Away from", affinities(spec.anti_affinity)],
    spec.ports?.length && ["Free ports", spec.ports.join(", ")],
    ["Priority", spec.priority],
  ]);
}

/** @type {import("./types.js").Tab} */
export function placementTab(page, name) {
  const verdicts = page.live(() => withQuery(path`/agents/${name}/explain`, { limit: MAX_CONTAINERS }));
  const none = empty({
    icon: "container",
    title: "No containers yet",
    ...(isScoped()
      ? { text: "Ask an admin for a container that this namespace may use." }
      : {
          text: "Agents run in containers. Create a join token, and start a runner with it:",
          command: ["cluster", "join-token", "create"],
        }),
  });
  const content = (/** @type {{items: Verdict[]}} */ { items }) => [
    table({ label: "Placement", columns: COLUMNS, rows: items, key: (row) => row.container, empty: none }),
    items.length === MAX_CONTAINERS && h("div.pager", h("span.muted", `The ${MAX_CONTAINERS} best containers are shown.`)),
  ];
  return ({ spec }) =>
    h(
      "div.split",
      card({ title: "Containers, best first", flush: true }, loaded(verdicts, content)),
      card({ title: "Requirements" }, requirements(spec), commandLine(["agent", "explain", name])),
    );
}
