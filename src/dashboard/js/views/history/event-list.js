// A live table of events, newest first.

import { withQuery } from "../../api/client.js";
import { isScoped } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { href } from "../../core/router.js";
import { badge } from "../../ui/badge.js";
import { empty, loaded } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { age, objectLink, reasonText } from "../../ui/text.js";

/** @typedef {{id: string, at: number, kind: string, object: string | null, name: string | null, event: string, reason: string}} Event */

/** @param {Event} event */
function subject({ kind, name, object }) {
  if (kind === "cluster" && !isScoped()) return h("a.name", { href: href("/stops") }, object);
  return [h("span.muted.optional", `${kind} `), objectLink(kind, name ?? kind)];
}

/**
 * @param {Event[]} events Oldest first, as the API returns them.
 * @param {{hasSubject: boolean, empty: import("../../core/dom.js").Child}} options
 */
export function eventTable(events, { hasSubject, empty }) {
  return table({
    label: "Events",
    rows: events.toReversed(),
    key: (row) => row.id,
    empty,
    columns: [
      { title: "Time", cell: (row) => age(row.at) },
      hasSubject && { title: "Object", cell: subject },
      { title: "Event", cell: (row) => badge(row.event) },
      { title: "Reason", wide: true, cell: (row) => reasonText(row.reason) },
    ],
  });
}

/**
 * Returns the function that renders the newest events, with a link to the rest of an object's.
 * @param {import("../../core/page.js").Page} page
 * @param {{kind?: string, object?: string, limit?: number}} filter
 */
export function eventList(page, { kind, object, limit = 50 }) {
  const events = page.live(() => withQuery("/events", { kind, object, limit, newest: true }));
  const none = empty({
    icon: "events",
    title: "No events",
    text: "Each change of state is recorded here, and kept for seven days.",
  });
  return () =>
    loaded(events, ({ items }) => [
      eventTable(items, { hasSubject: !object, empty: none }),
      object &&
        items.length === limit &&
        h("div.pager", h("span", h("a", { href: href("/events", { kind, object }) }, "Older events"))),
    ]);
}
