// The schedule of a job, and its last runs.

import { h } from "../../core/dom.js";
import { dateTime, duration } from "../../core/format.js";
import { badge } from "../../ui/badge.js";
import { card, empty } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { age, NONE } from "../../ui/text.js";

/** @type {import("../../ui/table.js").Column<import("./types.js").Run>[]} */
const COLUMNS = [
  { title: "Run", cell: (row) => row.number },
  { title: "Result", cell: ({ result }) => badge(result, result === "succeeded" ? { tone: "ok" } : {}) },
  { title: "Due", wide: true, optional: true, cell: ({ due }) => (due === null ? "Started manually" : dateTime(due)) },
  { title: "Started", cell: (row) => age(row.started_at) },
  { title: "Duration", numeric: true, cell: (row) => (row.ended_at === null ? NONE : duration(row.ended_at - row.started_at)) },
  { title: "Exit code", numeric: true, optional: true, cell: (row) => row.exit_code ?? NONE },
  { title: "Attempts", numeric: true, optional: true, cell: (row) => row.attempts ?? NONE },
];

/** @param {import("./types.js").Agent} agent */
export function scheduleCard({ schedule, spec }) {
  if (!schedule || !spec.schedule) return null;
  const none = empty({ icon: "events", title: "No runs yet", text: "The last ten runs appear here." });
  return card(
    {
      title: ["Schedule", h("code.tag", spec.schedule.cron), h("span.tag", spec.schedule.timezone)],
      actions: h("span.muted", schedule.next_run === null ? "Suspended" : ["Next run ", age(schedule.next_run)]),
      flush: true,
    },
    table({ label: "Runs", columns: COLUMNS, rows: schedule.runs, key: (row) => row.number, empty: none }),
  );
}
