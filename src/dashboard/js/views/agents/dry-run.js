// The predicted effect of a change to an agent.

import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { keyValues, notice } from "../../ui/layout.js";
import { reasonText } from "../../ui/text.js";

const MAX_CONTAINERS = 12;

/** @param {import("./types.js").Replica[]} replicas */
function containers(replicas) {
  const groups = [...Map.groupBy(replicas, (replica) => replica.container_name)];
  const tags = groups.slice(0, MAX_CONTAINERS).map(([name, group]) => h("span.tag", `${name} × ${count(group.length)}`));
  return h("span.tags", tags, groups.length > MAX_CONTAINERS && h("span.tag", `+${count(groups.length - MAX_CONTAINERS)} more`));
}

/** @param {import("./types.js").DryRun} dryRun */
function effects({ agent, stops, explanation }) {
  const replicas = agent?.replicas.filter(({ ordinal }) => ordinal <= agent.spec.replicas) ?? [];
  const placed = replicas.filter((replica) => replica.container_name);
  const waiting = replicas.filter(({ state }) => state === "pending" || state === "unschedulable");
  const fitsNowhere = !waiting.length && stops > 0 && explanation.length > 0 && !explanation.some(({ fits }) => fits);
  return [
    keyValues([
      ["Stops", stops ? h("strong", plural(stops, "process", "processes")) : "Nothing"],
      ["Placement", placed.length ? containers(placed) : "No replica would be placed"],
    ]),
    waiting.length > 0 && notice("warn", `${plural(waiting.length, "replica")} would wait: `, reasonText(waiting[0].reason)),
    fitsNowhere && notice("warn", "No container fits the new spec: ", reasonText(explanation[0].verdict)),
  ];
}

/**
 * @param {import("../content/preview.js").Preview} preview
 * @param {(dryRun: import("./types.js").DryRun) => import("../../core/dom.js").Child} [more]
 */
export function dryRunView({ pending, data, error }, more) {
  return h(
    "div.stack.preview",
    { role: "group", "aria-label": "Dry run", class: pending && "pending" },
    error && notice("warn", reasonText(error.message)),
    data && [effects(data), more?.(data)],
    !data && !error && h("p.muted", "Checking…"),
  );
}
