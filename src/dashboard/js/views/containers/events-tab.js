// The tab with the events of a container, an engine or a pool.

import { card } from "../../ui/layout.js";
import { eventList } from "../history/event-list.js";

/** @param {string} kind */
export function eventsTab(kind) {
  const open = (/** @type {import("../../core/page.js").Page} */ page) => {
    const events = eventList(page, { kind, object: page.params.name });
    return () => card({ flush: true }, events());
  };
  return { id: "events", label: "Events", open };
}
