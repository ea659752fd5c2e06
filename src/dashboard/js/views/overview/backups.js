// Scheduled backups: the last success and the current problem of each destination.

import { h } from "../../core/dom.js";
import { bytes, duration } from "../../core/format.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { age, NONE, reasonText } from "../../ui/text.js";

/**
 * @typedef {object} Destination
 * @property {string} kind
 * @property {string} location
 * @property {string | null} problem
 * @property {number} failures
 * @property {{at: number, manager: number, file: string, bytes: number} | null} last_success
 */

/** @type {import("../../ui/action.js").Action} */
const BACK_UP = {
  label: "Back up now",
  role: "admin",
  title: "Back up the cluster",
  description: "The leader writes a backup to every destination. The cluster keeps serving.",
  command: () => ["backup", "now"],
  request: () => ({ method: "POST", path: "/cluster/backups" }),
  done: () => "Requested a backup",
};

/** @param {Destination} destination */
function stateOf({ problem, failures, last_success }) {
  if (problem) return badge(failures ? "failing" : "warning");
  return badge(last_success ? "healthy" : "pending");
}

/** @param {Destination} destination */
function nameOf({ kind, last_success }) {
  if (kind === "s3") return "S3";
  return last_success ? `Directory on manager ${last_success.manager}` : "Directory";
}

/** @param {import("../../app/cluster.js").Status} status */
export function backupsCard({ backups }) {
  if (!backups?.destinations.length) return null;
  const actions = [h("span.help", `Every ${duration(backups.every_seconds * 1000)}`), actionButton(BACK_UP, { small: true })];
  return card(
    { title: "Backups", flush: true, actions },
    table({
      label: "Backups",
      rows: backups.destinations,
      key: (destination) => destination.kind,
      columns: [
        { title: "Destination", cell: (row) => h("strong", nameOf(row)) },
        { title: "State", cell: stateOf },
        { title: "Last success", cell: ({ last_success }) => (last_success ? age(last_success.at) : NONE) },
        {
          title: "Size",
          numeric: true,
          optional: true,
          cell: ({ last_success }) => (last_success ? bytes(last_success.bytes) : NONE),
        },
        {
          title: "Details",
          wide: true,
          optional: true,
          cell: (row) => reasonText(row.problem ?? row.last_success?.file ?? row.location),
        },
      ],
    }),
  );
}
