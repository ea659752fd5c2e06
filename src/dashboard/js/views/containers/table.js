// The table of containers, for the whole cluster, an engine or a pool.

import { h } from "../../core/dom.js";
import { bytes, cores, count } from "../../core/format.js";
import { actionMenu } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { meter } from "../../ui/meter.js";
import { pagedTable, selectorInput } from "../../ui/table.js";
import { age, labelList, NONE, objectLink, reasonText } from "../../ui/text.js";
import { approve, cordon, drain, remove, undrain } from "./actions.js";

/**
 * The container's state, and the conditions that keep new agents out of it.
 * @param {import("./actions.js").Container & {health: string, disk_full?: boolean, assessment?: any}} container
 */
export function stateBadges({ state, health, cordoned, drain, disk_full: isFull, assessment }) {
  return h(
    "span.row",
    badge(state),
    health === "unhealthy" && badge(health),
    (isFull || assessment?.disk_full) && badge("disk_full", { tone: "bad" }),
    cordoned !== null && badge("cordoned", { title: cordoned }),
    drain && badge(drain.state === "paused" ? "drain_paused" : drain.state, drain.state === "drained" ? { tone: "idle" } : {}),
  );
}

/**
 * @param {string} label
 * @param {string} name
 * @param {(value: number) => string} format
 */
function allocation(label, name, format) {
  return (/** @type {any} */ { allocated, capacity }) => {
    const [value, max] = [allocated[name], capacity[name]];
    return max ? h("span", { title: `${format(value)} of ${format(max)} allocated` }, meter({ value, max, label })) : NONE;
  };
}

/**
 * @param {import("../../core/page.js").Page} page
 * @param {{engine?: string, pool?: string}} scope
 * @param {import("../../core/dom.js").Child} empty
 */
export function containerTable(page, scope, empty) {
  return pagedTable(page, {
    path: "/tables/containers",
    params: () => scope,
    label: "Containers",
    filters: () => selectorInput(page),
    key: (/** @type {any} */ row) => row.id,
    empty,
    columns: [
      { title: "Name", sort: "name", cell: (row) => objectLink("container", row.name) },
      { title: "State", sort: "state", cell: stateBadges },
      {
        title: "Replicas",
        sort: "replicas",
        numeric: true,
        optional: true,
        cell: ({ ready, replicas }) => (replicas ? `${count(ready)}/${count(replicas)}` : NONE),
      },
      { title: "CPU", sort: "cpu", optional: true, cell: allocation("CPU allocated", "cpu_millis", cores) },
      { title: "Memory", sort: "memory", optional: true, cell: allocation("Memory allocated", "memory_bytes", bytes) },
      !scope.engine && { title: "Engine", optional: true, cell: (row) => objectLink("engine", row.engine) },
      {
        title: "Details",
        wide: true,
        optional: true,
        cell(row) {
          const reason = row.drain?.obstacle ?? (row.state !== "ready" && row.reason);
          return reason ? reasonText(reason) : labelList(row.labels, 2);
        },
      },
      { title: "Since", sort: "since", optional: true, cell: (row) => h("span.muted", age(row.since)) },
      {
        title: "",
        cell: (row) =>
          actionMenu(
            `Actions for ${row.name}`,
            [approve, cordon, drain, undrain, remove].map((of) => of(row)),
          ),
      },
    ],
  }).render;
}
