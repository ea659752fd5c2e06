// The audit log, with filters and export.

import { get, withQuery } from "../../api/client.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { hrefWith } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { filterInput, toolbar } from "../../ui/table.js";
import { age, NONE } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { exportAction } from "./export.js";
import { exactFilter, filtersOf, nothingMatches } from "./filters.js";

/**
 * @typedef {{revision: number, at: number, operation: string, identity?: {name: string} | null} &
 *   Record<"token_name" | "role" | "container_name" | "from" | "object" | "name", string | null>} AuditRecord
 */

/**
 * A value that filters the table when it is clicked.
 * @param {string} filter
 * @param {string | null} value
 */
function filterLink(filter, value) {
  return value ? h("a.name.short-name", { title: value, href: hrefWith({ [filter]: value, page: null }) }, value) : NONE;
}

/**
 * The token or the runner, after the person or job that signed in.
 * @param {AuditRecord} record
 */
function author({ identity, token_name: token, container_name: container }) {
  return [identity && h("div.short-name", { title: identity.name }, identity.name), filterLink("token", token ?? container)];
}

/** @type {import("../../ui/table.js").Column<AuditRecord>[]} */
const COLUMNS = [
  { title: "Time", cell: (row) => age(row.at) },
  { title: "By", cell: author },
  { title: "Role", optional: true, cell: (row) => row.role ?? (row.container_name ? "runner" : NONE) },
  { title: "Operation", cell: (row) => filterLink("operation", row.operation) },
  { title: "Object", wide: true, cell: (row) => row.name ?? row.object ?? NONE },
  { title: "From", optional: true, cell: (row) => (row.from ? h("code", row.from) : NONE) },
  { title: "Revision", numeric: true, optional: true, cell: (row) => row.revision },
];

/** @param {Record<string, string | null>} filters */
function exportRecords(filters) {
  const { token, object, operation, q } = filters;
  return exportAction({
    name: "audit",
    noun: "audit record",
    columns: [
      "revision",
      "at",
      "token",
      "token_name",
      "role",
      "container_name",
      "from",
      "operation",
      "object",
      "name",
      "identity",
    ],
    command: ["cluster", "audit", option("--by", token), option("--object", object), option("--operation", operation)],
    apiPath: q && withQuery("/audit", filters),
    async read(position, limit) {
      const { items, continue: next } = await get(withQuery("/audit", { ...filters, limit, continue: position }));
      return { rows: items, next };
    },
  });
}

/** @type {import("../../core/page.js").View} */
export default function auditView(page) {
  const filters = () => filtersOf(page, ["q", "token", "operation", "object"]);
  const list = cursorTable(page, { path: () => withQuery("/audit", filters()) });
  const none = () =>
    page.query.size
      ? nothingMatches("/audit")
      : empty({ icon: "audit", title: "No changes yet", text: "Each change that is made through the API is recorded here." });
  return () => [
    pageHeader({
      title: "Audit",
      subtitle: "Each change made through the API, newest first. Records are kept for 90 days, and never contain values.",
      actions: actionButton(exportRecords(filters())),
    }),
    card(
      { flush: true },
      toolbar(
        filterInput(page, "q", "Search the records"),
        exactFilter(page, "token", "Token name", "token"),
        exactFilter(page, "operation", "Operation", "audit"),
        exactFilter(page, "object", "Object name or ID", "label"),
      ),
      list({ label: "Audit records", columns: COLUMNS, key: (row) => row.revision, empty: none() }),
    ),
  ];
}
