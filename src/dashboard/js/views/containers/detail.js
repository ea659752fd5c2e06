// One container: its resources, capabilities, replicas and events.

import { path } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { empty, loaded, notice, pageHeader, tabs } from "../../ui/layout.js";
import { progress } from "../../ui/meter.js";
import { pagedTable } from "../../ui/table.js";
import { age, objectLink, reasonText } from "../../ui/text.js";
import { chooseTab } from "../content/tabs.js";
import { approve, cordon, drain, editLabels, remove, undrain } from "./actions.js";
import { eventsTab } from "./events-tab.js";
import { summary } from "./summary.js";
import { stateBadges } from "./table.js";

/** @param {import("../../core/page.js").Page} page */
function replicaTable(page) {
  return pagedTable(page, {
    path: path`/tables/containers/${page.params.name}/replicas`,
    label: "Replicas",
    key: (/** @type {any} */ row) => row.placement,
    empty: empty({
      icon: "agent",
      title: "No agents here",
      text: "Replicas are placed in ready containers that match their constraints.",
    }),
    columns: [
      { title: "Replica", sort: "name", cell: (row) => objectLink("agent", row.agent_name, `${row.agent_name}/${row.ordinal}`) },
      { title: "State", sort: "state", cell: (row) => h("span.row", badge(row.state), row.migration && badge("migrating")) },
      { title: "Generation", sort: "generation", numeric: true, optional: true, cell: (row) => count(row.generation) },
      { title: "Restarts", sort: "restarts", numeric: true, cell: (row) => count(row.restarts) },
      { title: "Reason", wide: true, optional: true, cell: (row) => reasonText(row.reason) },
    ],
  }).render;
}

/** The API reports only the replicas that are left, so the progress counts from the most that this view has seen. */
function drainProgress() {
  let most = 0;
  return (/** @type {any} */ { drain, agents }) => {
    most = drain ? Math.max(most, agents) : agents;
    if (!drain) return null;
    if (drain.state === "drained")
      return notice("ok", "Drained. The container has no replicas, and accepts none until it is undrained.");
    const isPaused = drain.state === "paused";
    return notice(
      isPaused || drain.obstacle ? "warn" : "busy",
      h("strong", isPaused ? "The drain missed its deadline and is paused. " : "Draining. "),
      drain.obstacle && reasonText(`${drain.obstacle}. `),
      !isPaused && drain.deadline && ["The deadline is ", age(drain.deadline), "."],
      progress({ value: most - agents, max: most, label: "Drain", text: `${plural(agents, "replica")} left` }),
    );
  };
}

/** @param {any} container */
function warnings({ cordoned, cloned, cut_off: cutOff, engine_claim: claim }) {
  return [
    cloned && notice("bad", h("strong", "Another runner uses this key. "), reasonText(cloned)),
    cutOff && notice("bad", h("strong", "The runner was cut off. "), reasonText(cutOff)),
    claim && notice("warn", reasonText(claim)),
    cordoned && notice("warn", h("strong", "Cordoned: "), cordoned),
  ];
}

/** @type {import("../content/tabs.js").TabEntry<(...args: Parameters<typeof summary>) => () => import("../../core/dom.js").Child>[]} */
const TABS = [
  { id: "", label: "Overview", open: summary },
  { id: "agents", label: "Agents", open: replicaTable },
  eventsTab("container"),
];

/** @type {import("../../core/page.js").View} */
export default function containerView(page) {
  const { name, tab } = page.params;
  const container = page.live(() => path`/containers/${name}`);
  const draining = drainProgress();
  const { links, open } = chooseTab(TABS, path`/containers/${name}`, tab);
  const content = open(page, container);
  return () =>
    loaded(container, (data) => [
      pageHeader({
        title: data.name,
        crumbs: [["Containers", href("/containers")]],
        badge: stateBadges(data),
        subtitle: [reasonText(data.reason), " · ", age(data.since)],
        actions: [
          actionButton(approve(data), { primary: true }),
          [cordon, drain, undrain].map((of) => actionButton(of(data))),
          actionMenu("More actions", [editLabels(data), remove(data)]),
        ],
      }),
      warnings(data),
      draining(data),
      tabs("Container", links),
      content(),
    ]);
}
