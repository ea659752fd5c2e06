// A live map of managers, engines, containers and replicas.

import { withQuery } from "../../api/client.js";
import { h, redraw } from "../../core/dom.js";
import { count, plural, words } from "../../core/format.js";
import { hrefWith } from "../../core/router.js";
import { icon } from "../../ui/icons.js";
import { card, empty, loaded, pageHeader } from "../../ui/layout.js";
import { pageOffset, pager, toolbar } from "../../ui/table.js";
import { age, reasonText } from "../../ui/text.js";
import { ChangeLog } from "./changes.js";
import { edges } from "./edges.js";
import { layOut } from "./layout.js";
import { containerNode, groupNode, managerNodes, replicaNodes, UNGROUPED } from "./nodes.js";

/** @typedef {import("../../core/page.js").Page} Page */

/** The most groups, or containers of one group, on the map. A cluster with more containers starts with its groups closed. */
const PAGE_SIZE = 24;
const MAX_LISTED_MIGRATIONS = 8;

/** @param {Page} page */
function groupByOf(page) {
  const [by, label] = [page.query.get("by"), page.query.get("label")];
  if (by === "label" && label) return `label:${label}`;
  return by === "machine" || by === "manager" ? by : "engine";
}

/** @param {Page} page */
function pathOf(page) {
  const path = withQuery("/cluster/topology/groups", {
    group_by: groupByOf(page),
    limit: PAGE_SIZE,
    offset: pageOffset(page, PAGE_SIZE),
  });
  const group = page.query.get("group");
  return group ? `${path}&group=${group === UNGROUPED ? "" : encodeURIComponent(group)}` : path;
}

/**
 * @param {Page} page
 * @param {any} topology
 * @param {import("./changes.js").Change | undefined} change Repeated here, because the list below may be out of sight.
 */
function controls(page, topology, change) {
  const set = (/** @type {string} */ name) => (/** @type {any} */ event) =>
    page.setQuery({ [name]: event.target.value.trim(), group: null, page: null });
  const by = page.query.get("by") ?? "engine";
  const isClosed = page.query.has("closed");
  const options = ["engine", "machine", "manager", "label"].map((value) => h("option", { value }, `Group by ${value}`));
  const labelProps = { "aria-label": "Label key", placeholder: "Label key, such as zone", value: page.query.get("label") };
  const onclick = () => page.setQuery({ closed: isClosed ? null : true });
  const toggle = h("button.button", { type: "button", onclick }, isClosed ? "Show containers" : "Hide containers");
  return toolbar(
    h("select.input", { "aria-label": "Group by", value: by, onchange: set("by") }, options),
    by === "label" && h("input.input", { ...labelProps, onchange: set("label") }),
    page.query.has("group")
      ? h("a.button", { href: hrefWith({ group: null, page: null }) }, icon("left"), "All groups")
      : topology?.total_containers <= PAGE_SIZE && toggle,
    h("span.spacer"),
    change && h("span.badge.tone-info.optional", { "aria-hidden": true }, icon(change.icon), change.text),
    topology &&
      h("span.help", `${plural(topology.managers.length, "manager")} · ${plural(topology.total_containers, "container")}`),
  );
}

/**
 * @param {any[]} migrations
 * @param {ChangeLog} log
 */
function changeList(migrations, { changes }) {
  const moving = migrations.slice(0, MAX_LISTED_MIGRATIONS).map(({ id, agent_name: agent, replica, from, to, step, reason }) => {
    const text = [
      `${agent}/${replica} is moving from ${from} to ${to}. `,
      h("span.muted", `${words(step)}: `, reasonText(reason)),
    ];
    return h("li", { key: id }, icon("busy"), h("span.spacer", text));
  });
  const past = changes.map(({ id, icon: name, text, at }) =>
    h("li", { key: id }, icon(name), h("span.spacer", text), h("span.muted", { "aria-hidden": true }, age(at))),
  );
  return card(
    { title: "Changes" },
    h(
      "div",
      { role: "log", "aria-label": "Changes" },
      h(
        "ul.changes",
        moving,
        migrations.length > moving.length && h("li.muted", `and ${count(migrations.length - moving.length)} more`),
        past,
        !moving.length && !past.length && h("li.muted", "Failovers and moves of replicas are listed here while the map is open."),
      ),
    ),
  );
}

/** @param {{ from: string, to: string, port: number | null, problem: string | null }[]} links */
function linkList(links) {
  const items = links.map(({ from, to, port, problem }) => {
    const text = [
      `${from} connects to ${to}${port ? ` on port ${port}` : ""}. `,
      problem && h("span.muted", reasonText(problem)),
    ];
    return h("li", h("span.spacer", text));
  });
  return card({ title: "Links" }, h("ul.changes", { "aria-label": "Links" }, items));
}

const NO_CONTAINERS = {
  icon: "container",
  title: "No containers yet",
  text: "A container appears here when its runner joins.",
  command: ["cluster", "join-token", "create"],
};

/** @type {import("../../core/page.js").View} */
export default function topologyView(page) {
  const topology = page.live(() => pathOf(page), { every: 1500 });
  const log = new ChangeLog();
  let width = 0;
  /** @type {number | null} */
  let highlighted = null;
  const highlight = (/** @type {number | null} */ id) => {
    highlighted = id;
  };
  const observer = new ResizeObserver(([entry]) => {
    width = entry.contentRect.width;
    redraw();
  });
  page.signal.addEventListener("abort", () => observer.disconnect());
  const measure = (/** @type {Element} */ element) => {
    width = element.clientWidth;
    observer.observe(element);
  };

  const map = (/** @type {any} */ data) => {
    const isOneGroup = page.query.has("group");
    const layout = layOut(data, isOneGroup || (data.total_containers <= PAGE_SIZE && !page.query.has("closed")), width);
    const rows = layout.frames.flatMap((frame) => frame.rows ?? []);
    const migrating = new Set(data.migrations.map((/** @type {any} */ { agent_name: name, replica }) => `${name}/${replica}`));
    const nodes = [
      edges(data, layout, highlighted),
      managerNodes(data, layout, highlight),
      layout.frames.map((frame) => groupNode(frame, data.engines, groupByOf(page))),
      rows.flatMap((row) => [
        containerNode(row),
        ...replicaNodes(row, (name) => migrating.has(name) || log.recent().some((change) => change.replica === name)),
      ]),
    ];
    return [
      h("div.map", { role: "group", "aria-label": "Map", style: { height: `${layout.height}px` } }, nodes),
      data.total_containers === 0 && empty(NO_CONTAINERS),
      pager(page, PAGE_SIZE, isOneGroup ? (data.groups[0]?.containers.total ?? 0) : data.total_groups),
    ];
  };
  return () => {
    if (topology.data) log.observe(topology.data);
    return [
      pageHeader({ title: "Topology", subtitle: "Which manager each runner is connected to, and where each replica runs." }),
      card(
        { flush: true },
        controls(page, topology.data, log.recent()[0]),
        h("div", { ref: measure }, width > 0 && loaded(topology, map)),
      ),
      topology.data?.links.length > 0 && linkList(topology.data.links),
      changeList(topology.data?.migrations ?? [], log),
    ];
  };
}
