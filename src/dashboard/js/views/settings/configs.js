// The list of configs. Viewers see everything but the values.

import { can, exampleName } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { bytes } from "../../core/format.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { age, objectLink } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { inNamespace, namespaceToolbar } from "../namespaces/filter.js";
import { createConfig, deleteConfig } from "./config-actions.js";

/** @type {import("../../ui/table.js").Column<{name: string, version: number, content_type: string, size: number, updated_at: number}>[]} */
const COLUMNS = [
  { title: "Name", cell: (row) => (can("operator") ? objectLink("config", row.name) : row.name) },
  { title: "Content type", wide: true, optional: true, cell: (row) => h("code", row.content_type) },
  { title: "Size", numeric: true, cell: (row) => bytes(row.size) },
  { title: "Version", numeric: true, optional: true, cell: (row) => row.version },
  { title: "Updated", cell: (row) => age(row.updated_at) },
  { title: "", cell: (row) => actionMenu(`Actions for ${row.name}`, [deleteConfig(row)]) },
];

/** @type {import("../../core/page.js").View} */
export default function configsView(page) {
  const list = cursorTable(page, { path: () => inNamespace(page, "/configs") });
  const none = empty({
    icon: "config",
    title: "No configs yet",
    text: "Create one, and name it under configs in an agent's spec.",
    command: ["config", "put", exampleName("settings"), "settings.json"],
  });
  return () => [
    pageHeader({
      title: "Configs",
      subtitle: "Values of up to 256 KiB, which agents receive as files or environment variables.",
      actions: actionButton(createConfig, { primary: true }),
    }),
    card(
      { flush: true },
      namespaceToolbar(page),
      list({ label: "Configs", columns: COLUMNS, key: (row) => row.name, empty: none }),
    ),
  ];
}
