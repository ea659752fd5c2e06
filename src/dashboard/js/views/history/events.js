// The cluster's events, with filters and export.

import { get, withQuery } from "../../api/client.js";
import { isScoped } from "../../api/session.js";
import { option } from "../../core/command.js";
import { actionButton } from "../../ui/action.js";
import { card, empty, loaded, pageHeader } from "../../ui/layout.js";
import { filterInput, filterSelect, toolbar } from "../../ui/table.js";
import { cursorPager } from "../content/cursor-table.js";
import { namespaceFilter } from "../namespaces/filter.js";
import { eventTable } from "./event-list.js";
import { exportAction } from "./export.js";
import { exactFilter, filtersOf, nothingMatches } from "./filters.js";

/** @typedef {Record<string, string | null>} Filters */

const PAGE_SIZE = 50;

const KINDS = [
  ["", "All objects"],
  ["agent", "Agents"],
  ["mailbox", "Mailboxes"],
];

const CLUSTER_KINDS = [
  ["container", "Containers"],
  ["engine", "Engines"],
  ["pool", "Pools"],
  ["breaker", "Circuit breaker"],
  ["cluster", "Emergency stops"],
];

const TYPES = [
  ["", "All events"],
  [
    "failed,crash_loop,unschedulable,suspect,lost,fenced,unhealthy,unreachable,cut_off,cloned,opened,rollout_paused,rollout_reverting,migration_failed,drain_paused,dead_letters,data_lost",
    "Problems",
  ],
  ["updated,rollout_started,rollout_done,rollout_paused,rollout_reverting,rollout_reverted", "Updates and rollouts"],
  [
    "migration_started,migration_done,migration_undone,migration_failed,draining,drain_paused,drained,undrained",
    "Migrations and drains",
  ],
  ["restarted", "Restarts"],
  ["removed", "Removals"],
];

/**
 * @param {Filters} filters
 * @param {string | null} before
 * @param {number} limit
 */
function newest(filters, before, limit) {
  return withQuery("/events", { ...filters, before, limit, newest: true });
}

/**
 * Returns the position of the next older page, if there may be one.
 * @param {import("./event-list.js").Event[]} items
 * @param {number} limit
 */
function olderPage(items, limit) {
  return items.length === limit ? items[0].id : null;
}

/** @param {Filters} filters */
function exportEvents(filters) {
  const { kind, object, event, q, namespace } = filters;
  return exportAction({
    name: "events",
    noun: "event",
    columns: ["id", "at", "kind", "name", "object", "event", "reason"],
    command: ["events", option("--kind", kind), option("--object", object)],
    apiPath: (event || q || namespace) && withQuery("/events", { ...filters, newest: true }),
    async read(before, limit) {
      const { items } = await get(newest(filters, before, limit));
      return { rows: items.toReversed(), next: olderPage(items, limit) };
    },
  });
}

/** @type {import("../../core/page.js").View} */
export default function eventsView(page) {
  const filters = () => filtersOf(page, ["q", "kind", "event", "object", "namespace"]);
  const events = page.live(() => newest(filters(), page.query.get("page"), PAGE_SIZE));
  const pager = cursorPager(page, "page");
  const none = () =>
    page.query.size
      ? nothingMatches("/events")
      : empty({
          icon: "events",
          title: "No events yet",
          text: "Events appear when a runner joins or an agent is deployed:",
          command: ["deploy"],
        });
  return () => [
    pageHeader({
      title: "Events",
      subtitle: "Each change of state, newest first. The last 100,000 are kept, for up to seven days.",
      actions: actionButton(exportEvents(filters())),
    }),
    card(
      { flush: true },
      toolbar(
        filterInput(page, "q", "Name or reason"),
        exactFilter(page, "object", "Exact name or ID", "label"),
        namespaceFilter(page),
        filterSelect(page, "kind", "Kind of object", isScoped() ? KINDS : [...KINDS, ...CLUSTER_KINDS]),
        filterSelect(page, "event", "Type of event", TYPES),
      ),
      loaded(events, ({ items }) => [eventTable(items, { hasSubject: true, empty: none() }), pager(olderPage(items, PAGE_SIZE))]),
    ),
  ];
}
