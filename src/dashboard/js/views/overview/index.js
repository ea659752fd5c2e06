// The overview: problems first, then the state of the cluster and its recent activity.

import { isScoped } from "../../api/session.js";
import { cluster } from "../../app/cluster.js";
import { h } from "../../core/dom.js";
import { bytes, cores, count, percent, plural, words } from "../../core/format.js";
import { href } from "../../core/router.js";
import { toneOf } from "../../ui/badge.js";
import { icon } from "../../ui/icons.js";
import { card, empty, loaded, pageHeader } from "../../ui/layout.js";
import { meter, presentStates, stateBar } from "../../ui/meter.js";
import { eventList } from "../history/event-list.js";
import { namespaceTable } from "../namespaces/list.js";
import { activityCharts } from "./activity.js";
import { attention } from "./attention.js";
import { backupsCard } from "./backups.js";
import { gatewayCharts } from "./gateway.js";
import { managersCard, quorumFigure } from "./managers.js";

/** @typedef {import("../../core/dom.js").Child} Child */

/**
 * @param {string} label
 * @param {string} path The list of these objects.
 * @param {import("../../ui/meter.js").Counts} counts
 * @param {string} [hint]
 */
function statesFigure(label, path, counts, hint) {
  const states = presentStates(counts).map(([state, number]) =>
    h(
      "a",
      { key: state, class: `tone-${toneOf(state)}`, href: href(path, { state }) },
      icon(toneOf(state)),
      `${count(number)} ${words(state).toLowerCase()}`,
    ),
  );
  return h(
    "section.stat.figure",
    { "aria-label": label },
    h("a.stat-label", { href: href(path) }, label),
    h("span.stat-value", count(counts.total), hint && h("small", ` ${hint}`)),
    stateBar(counts),
    h("div.state-links", states),
  );
}

/** @param {any} summary */
function capacityFigure({ allocated, capacity }) {
  const share = (/** @type {string} */ label, /** @type {string} */ name, /** @type {(value: number) => string} */ format) => {
    const [value, max] = [allocated[name], capacity[name]];
    return h(
      "div.allocation",
      h("span", label, h("span.muted", `${format(value)} of ${format(max)}`)),
      meter({ value, max, label: `${label} allocated`, text: percent(max && value / max) }),
    );
  };
  return h(
    "section.stat.figure",
    { "aria-label": "Allocated" },
    h("span.stat-label", "Allocated"),
    share("CPU", "cpu_millis", cores),
    share("Memory", "memory_bytes", bytes),
    capacity.gpus > 0 && share("GPUs", "gpus", count),
  );
}

/** @param {any} summary */
function workInProgress({ rollouts, migrations, drains, rebalancing }) {
  const links = (/** @type {string} */ verb, /** @type {string} */ list, /** @type {any} */ { total, names }) => [
    names.map((/** @type {string} */ name) =>
      h("a.chip.tone-busy", { key: name, href: href(`${list}/${name.split("/")[0]}`) }, icon("busy"), `${verb} ${name}`),
    ),
    total > names.length && h("span.muted", `and ${count(total - names.length)} more`),
  ];
  if (!rollouts.total && !migrations.total && !drains.total && !rebalancing) return null;
  return h(
    "section.chips",
    { "aria-label": "In progress" },
    links("Rolling out", "/agents", rollouts),
    links("Migrating", "/agents", migrations),
    links("Draining", "/containers", drains),
    rebalancing && h("span.chip.tone-busy", icon("busy"), "Rebalancing"),
  );
}

/** @param {any} summary */
function firstStep({ containers, agents }) {
  if (agents.total) return null;
  const step =
    containers.total || isScoped()
      ? { icon: "agent", title: "Deploy your first agent", text: "Run this in the directory of a project.", command: ["deploy"] }
      : {
          icon: "container",
          title: "Add a container",
          text: "Agents run in containers. Create a join token, and start a runner with it.",
          command: ["cluster", "join-token", "create"],
        };
  return card({ flush: true }, empty(step));
}

/** @param {any} summary */
function agentsFigure({ agents, replicas }) {
  return statesFigure("Agents", "/agents", agents, `with ${plural(replicas.total, "replica")}`);
}

/** @typedef {(page: import("../../core/page.js").Page) => (summary: any, calls: Child) => Child} Panels */

/** @type {Panels} */
function clusterPanels(page) {
  const charts = activityCharts(page);
  return (summary, calls) => {
    const status = cluster.status?.data;
    const containers = statesFigure("Containers", "/containers", summary.containers);
    return [
      h("div.figures", quorumFigure(status), containers, agentsFigure(summary), capacityFigure(summary)),
      calls,
      charts(),
      status && managersCard(status),
      status && backupsCard(status),
    ];
  };
}

/** @type {Panels} */
function namespacePanels(page) {
  const namespaces = namespaceTable(page);
  return (summary, calls) => [agentsFigure(summary), card({ title: "Usage and quotas", flush: true }, namespaces()), calls];
}

/** @type {import("../../core/page.js").View} */
export default function overview(page) {
  const summary = page.live(() => "/cluster/summary?per_problem=3");
  const problems = attention(page);
  const ofScope = isScoped() ? namespacePanels(page) : clusterPanels(page);
  const calls = gatewayCharts(page);
  const events = eventList(page, { limit: 8 });
  return () => [
    pageHeader({ title: "Overview" }),
    loaded(summary, (data) => [
      problems(data.attention),
      workInProgress(data),
      firstStep(data),
      ofScope(data, calls()),
      card({ title: "Recent events", flush: true, actions: h("a", { href: href("/events") }, "All events") }, events()),
    ]),
  ];
}
