// One pool: its containers, spec and events.

import { path } from "../../api/client.js";
import { shellText } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { bytes, cores, duration } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, keyValues, loaded, pageHeader, tabs } from "../../ui/layout.js";
import { age, labelList, NONE, objectLink, reasonText } from "../../ui/text.js";
import { eventsTab } from "../containers/events-tab.js";
import { containerTable } from "../containers/table.js";
import { chooseTab } from "../content/tabs.js";
import { poolActions } from "./actions.js";

/** @typedef {import("../../core/page.js").Page} Page */

/** @param {any} pool */
function specOf({ spec, digest, created_at: createdAt }) {
  const { cpu_millis: cpu, memory_bytes: memory } = spec.resources;
  const volume = (/** @type {any} */ { source, target, read_only: readOnly }) =>
    h("p.mono", [source, target, readOnly && "ro"].filter(Boolean).join(":"));
  return keyValues([
    ["Image", h("span.mono", spec.image)],
    ["Digest", digest ? h("span.mono", digest) : NONE],
    ["Command", spec.command.length ? h("span.mono", shellText(spec.command)) : "The image's command"],
    [
      "Engines",
      h("span.row", spec.engines.length ? spec.engines.map((/** @type {string} */ name) => objectLink("engine", name)) : "All"),
    ],
    ["Containers", `${spec.min} to ${spec.max}, removed after ${duration(spec.idle_seconds * 1000)} without agents`],
    ["Limits", [cpu && cores(cpu), memory && bytes(memory)].filter(Boolean).join(", ") || "None"],
    ["Labels", labelList(spec.labels)],
    spec.network && ["Network", spec.network],
    Object.keys(spec.env).length && ["Environment", Object.keys(spec.env).join(", ")],
    spec.volumes && ["Volumes", spec.volumes.map(volume)],
    spec.registry_secret && ["Registry secret", spec.registry_secret],
    ["Created", age(createdAt)],
  ]);
}

/** @param {Page} page */
function containers(page) {
  const text = "The pool creates one when a replica fits nowhere else, or when you raise its minimum.";
  return containerTable(
    page,
    { pool: page.params.name },
    empty({ icon: "container", title: "No containers in this pool", text }),
  );
}

/** @type {import("../content/tabs.js").TabEntry<(page: Page) => (pool: any) => import("../../core/dom.js").Child>[]} */
const TABS = [
  { id: "", label: "Containers", open: containers },
  { id: "spec", label: "Spec", open: () => (pool) => card({}, specOf(pool)) },
  eventsTab("pool"),
];

/** @type {import("../../core/page.js").View} */
export default function poolView(page) {
  const { name, tab } = page.params;
  const pool = page.live(() => path`/pools/${name}`);
  const { links, open } = chooseTab(TABS, path`/pools/${name}`, tab);
  const content = open(page);
  return () =>
    loaded(pool, (data) => [
      pageHeader({
        title: data.name,
        crumbs: [["Pools", href("/pools")]],
        badge: badge(data.state),
        subtitle: [
          `${data.ready} of ${data.size} ready, at most ${data.spec.max}`,
          data.reason && [" · ", reasonText(data.reason)],
        ],
        actions: poolActions(data).map((action) => actionButton(action)),
      }),
      tabs("Pool", links),
      content(data),
    ]);
}
