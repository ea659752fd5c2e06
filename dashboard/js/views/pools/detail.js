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
import { containerTable } from "../containers/table.js";
import { eventList } from "../history/event-list.js";
import { poolActions } from "./actions.js";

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
      h(
        "span.row",
        spec.engines.map((/** @type {string} */ name) => objectLink("engine", name)),
      ),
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

/**
 * @param {import("../../core/page.js").Page} page
 * @returns {(pool: any) => import("../../core/dom.js").Child}
 */
function contentOf(page) {
  const { name, tab } = page.params;
  if (tab === "spec") return (pool) => card({}, specOf(pool));
  if (tab === "events") {
    const events = eventList(page, { kind: "pool", object: name });
    return () => card({ flush: true }, events());
  }
  const text = "The pool creates one when a replica fits nowhere else, or when you raise its minimum.";
  return containerTable(page, { pool: name }, empty({ icon: "container", title: "No containers in this pool", text }));
}

/** @type {import("../../core/page.js").View} */
export default function poolView(page) {
  const { name, tab } = page.params;
  const pool = page.live(() => path`/pools/${name}`);
  const content = contentOf(page);
  const url = href(path`/pools/${name}`);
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
      tabs("Pool", [
        { label: "Containers", href: url, current: tab !== "spec" && tab !== "events", count: data.size },
        { label: "Spec", href: `${url}/spec`, current: tab === "spec" },
        { label: "Events", href: `${url}/events`, current: tab === "events" },
      ]),
      content(data),
    ]);
}
