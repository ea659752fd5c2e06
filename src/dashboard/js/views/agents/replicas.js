// An agent's figures, its rollout and its replicas.

import { path } from "../../api/client.js";
import { canReadLogs } from "../../api/session.js";
import { h, redraw } from "../../core/dom.js";
import { bytes, cores, count, dateTime, plural } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionMenu } from "../../ui/action.js";
import { badge, stateBadge } from "../../ui/badge.js";
import { notice, stat } from "../../ui/layout.js";
import { filterSelect, pagedTable } from "../../ui/table.js";
import { age, NONE, objectLink, reasonText } from "../../ui/text.js";
import { cancelMigration, migrate } from "./actions.js";
import { rolloutCard } from "./rollout.js";
import { hasSaves, liveSaves, saveFigures } from "./saves.js";
import { scheduleCard } from "./schedule.js";

/** @typedef {import("./types.js").Agent} Agent */

/**
 * The choice of a replica, which is kept in the URL.
 * @param {import("../../core/page.js").Page} page
 * @param {Agent} agent
 */
export function replicaSelect(page, { replicas }) {
  const options = replicas.map(({ ordinal, container_name: container }) => [
    String(ordinal),
    container ? `Replica ${ordinal} · ${container}` : `Replica ${ordinal}`,
  ]);
  return options.length > 0 && filterSelect(page, "replica", "Replica", options);
}

/** @param {import("../../core/page.js").Page} page */
export function chosenReplica(page) {
  return Number(page.query.get("replica")) || 1;
}

/** @param {Record<string, any>} spec */
export function describeResources({ resources: { cpu_millis: cpu = 0, memory_bytes: memory = 0, gpus = 0 } = {} }) {
  return [cpu && cores(cpu), memory && bytes(memory), gpus && plural(gpus, "GPU")].filter(Boolean).join(", ");
}

/**
 * @param {Agent} agent
 * @param {{generation: number, until: number | null}[] | undefined} generations
 * @param {import("./types.js").Checkpoint[] | undefined} saves Those of the first replica.
 */
function figures(agent, generations, saves) {
  const { name, counts, spec, generation, restarts } = agent;
  const deployedAt = generation === 1 ? agent.deployed_at : generations?.find((one) => one.generation === generation - 1)?.until;
  const resources = describeResources(spec);
  return h(
    "div.stats",
    stat({
      label: "Ready",
      value: [
        count(counts.running),
        h("small", ` of ${spec.autoscale ? `${spec.autoscale.min} to ` : ""}${count(spec.replicas)}`),
      ],
      hint: resources ? `${resources} each` : "No resources reserved",
    }),
    stat({
      label: "Generation",
      value: generation,
      hint: `${count(counts.updated)} placed with it`,
      href: href(path`/agents/${name}/generations`),
    }),
    stat({ label: "Restarts", value: count(restarts), hint: "Of all replicas" }),
    stat({ label: "Deployed", value: age(deployedAt), hint: spec.kind === "job" ? "As a job" : "As a service" }),
    hasSaves(agent) && saveFigures(agent, 1, saves),
  );
}

/**
 * Reports the latest start of a replica from a save that may lack its last writes.
 * @param {Agent} agent
 */
function wentBackNotice({ replicas, spec }) {
  const all = replicas.flatMap(({ ordinal, went_back: wentBack }) => (wentBack ? [{ ordinal, ...wentBack }] : []));
  const latest = all.sort((one, other) => other.at - one.at)[0];
  if (!latest) return null;
  const save = latest.saved_at === null ? "an empty state directory" : `its save of ${dateTime(latest.saved_at)}`;
  const logs = spec.files?.logs ?? (spec.sync_by_default ? ["*.log"] : []);
  const exception = logs.length ? `, except the last writes to any logs (${logs.join(", ")})` : "";
  const loss = latest.sync ? `It has everything that was acknowledged${exception}.` : "Any later writes are lost.";
  const text = `: replica ${latest.ordinal} went back to ${save}. ${loss}`;
  return notice(latest.sync ? "info" : "warn", h("span", age(latest.at), text));
}

/** @type {import("./types.js").Tab} */
export function replicasTab(page, name) {
  /** @type {Agent} */
  let agent;
  const output = (/** @type {number} */ replica) => href(path`/agents/${name}/output`, { replica });
  /** @type {import("../../ui/table.js").Column<import("./types.js").Replica>[]} */
  const columns = [
    {
      title: "Replica",
      sort: "name",
      cell: ({ ordinal }) =>
        h(canReadLogs() ? "a.name" : "span", { href: canReadLogs() && output(ordinal) }, `${name}/${ordinal}`),
    },
    {
      title: "State",
      sort: "state",
      cell: (row) => h("span.row", stateBadge(row), row.migration && badge("migrating", { tone: "busy" })),
    },
    { title: "Container", cell: (row) => objectLink("container", row.container_name) },
    { title: "Generation", sort: "generation", numeric: true, optional: true, cell: (row) => row.generation ?? NONE },
    { title: "Restarts", sort: "restarts", numeric: true, optional: true, cell: (row) => count(row.restarts) },
    { title: "Reason", wide: true, optional: true, cell: (row) => reasonText(row.reason) },
    {
      title: "",
      cell: ({ ordinal, migration }) =>
        actionMenu(`Actions for ${name}/${ordinal}`, [migration ? cancelMigration(migration) : migrate(agent, ordinal)]),
    },
  ];
  const list = pagedTable(page, {
    path: path`/tables/agents/${name}/replicas`,
    label: "Replicas",
    columns,
    key: (row) => row.ordinal,
    placeholder: "Replica or container",
  });
  const generations = page.live(() => (agent?.generation > 1 ? path`/agents/${name}/history` : null), { every: 0 });
  const saves = liveSaves(page, name, () => (agent && hasSaves(agent) ? 1 : null));
  return (current) => {
    // The paths of these resources depend on the agent.
    if (agent?.generation !== current.generation) redraw();
    agent = current;
    const stats = figures(agent, generations.data?.items, saves.data?.items);
    return [wentBackNotice(agent), stats, rolloutCard(agent), scheduleCard(agent), list.render()];
  };
}
