// The namespaces, with their usage against each quota.

import { h } from "../../core/dom.js";
import { bytes, cores, count } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { meter } from "../../ui/meter.js";
import { NONE } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { createNamespace, deleteNamespace, editNamespace } from "./actions.js";

/** @typedef {import("./actions.js").Namespace} Namespace */
/** @typedef {import("../../ui/table.js").Column<Namespace>} Column */

/**
 * @param {string} title
 * @param {string} resource
 * @param {(value: number) => string} format
 * @returns {Column}
 */
function usageColumn(title, resource, format) {
  const cell = (/** @type {Namespace} */ { name, spec, usage }) => {
    const [value, max] = [usage[resource], spec.quota?.[resource] ?? null];
    if (max === null) return format(value);
    return [`${format(value)} of ${format(max)}`, meter({ value, max, label: `${title} of ${name}`, text: "" })];
  };
  return { title, cell };
}

/** @param {Namespace} namespace */
function settings({ spec: { containers, hosts = [], users = [], reach = [], max_priority: priority } }) {
  const parts = [
    containers && `containers ${containers}`,
    hosts.length && `hosts ${hosts.join(", ")}`,
    users.length && `users ${users.join(", ")}`,
    reach.length && `reaches ${reach.join(", ")}`,
    priority && `priority up to ${priority}`,
  ];
  return parts.filter(Boolean).join("; ") || NONE;
}

/** @type {Column[]} */
const COLUMNS = [
  { title: "Name", cell: ({ name }) => h("a.name", { href: href("/agents", { namespace: name }) }, name) },
  usageColumn("Agents", "agents", count),
  usageColumn("Replicas", "replicas", count),
  usageColumn("CPU", "cpu_millis", cores),
  usageColumn("Memory", "memory_bytes", bytes),
  usageColumn("Blobs", "blob_bytes", bytes),
  usageColumn("Mailboxes", "mailbox_bytes", bytes),
  { title: "Settings", wide: true, cell: settings },
  { title: "", cell: (row) => actionMenu(`Actions for ${row.name}`, [editNamespace(row), deleteNamespace(row)]) },
];

/**
 * Returns the function that renders the namespaces that the token covers.
 * @param {import("../../core/page.js").Page} page
 */
export function namespaceTable(page) {
  const list = cursorTable(page, { path: () => "/namespaces" });
  const none = empty({
    icon: "namespace",
    title: "No namespaces yet",
    text: "An admin can give each team a namespace, with its own tokens and quotas.",
    command: ["namespace", "create", "shop"],
  });
  return () => list({ label: "Namespaces", columns: COLUMNS, key: (row) => row.name, empty: none });
}

/** @type {import("../../core/page.js").View} */
export default function namespacesView(page) {
  const list = namespaceTable(page);
  return () => [
    pageHeader({
      title: "Namespaces",
      subtitle: "A namespace owns the agents, configs, secrets, inboxes and topics whose names have its prefix.",
      actions: actionButton(createNamespace, { primary: true }),
    }),
    card({ flush: true }, list()),
  ];
}
