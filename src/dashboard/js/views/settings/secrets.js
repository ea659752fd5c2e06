// The names of secrets. No API call returns a value, and a typed value appears neither on screen nor in the command line.

import { path } from "../../api/client.js";
import { exampleName } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { age, objectLink } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { fileField, withinLimit } from "../content/files.js";
import { inNamespace, namespaceToolbar } from "../namespaces/filter.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {{name: string, version: number, updated_at: number, agents: string[]}} Secret */

const MAX_BYTES = 64 * 1024;

/**
 * Creates a secret, or replaces the value of one.
 * @param {Secret} [secret]
 * @returns {Action}
 */
function put(secret) {
  const nameOf = (/** @type {import("../../ui/form.js").Values} */ values) => secret?.name ?? values.name;
  return {
    ...(secret
      ? { label: "Replace value", icon: "edit", title: `Replace the value of ${secret.name}`, submit: "Replace" }
      : { label: "New secret", icon: "plus", submit: "Create" }),
    description: "The value is encrypted, and sent only to the agents that use it. It cannot be read back.",
    fields: [
      { name: "name", label: "Name", required: true, placeholder: exampleName("api-key"), when: () => !secret },
      // A password field would drop the line breaks of a pasted key. The CSS masks this one.
      { name: "secret", label: "Value", type: "textarea", rows: 3, required: true, when: ({ file }) => !file },
    ],
    extra: (values) => fileField(values, "Or upload a file"),
    command: (values) => [
      ["secret", "put", nameOf(values) || "NAME", values.file ? `./${values.file.name}` : "FILE"],
      secret ? ["--if-version", secret.version] : "--create",
    ],
    request(values) {
      withinLimit(values.file ?? new Blob([values.secret]), MAX_BYTES);
      return {
        method: "PUT",
        path: path`/secrets/${nameOf(values)}`,
        raw: values.file ?? values.secret,
        contentType: "application/octet-stream",
        ...(secret ? { version: secret.version } : { headers: { "If-None-Match": "*" } }),
      };
    },
    done: (_, values) => `Saved ${nameOf(values)}`,
  };
}

/**
 * @param {Secret} secret
 * @returns {Action}
 */
function remove({ name }) {
  return {
    label: "Delete",
    icon: "trash",
    danger: true,
    title: `Delete ${name}`,
    description: "The value cannot be recovered. A secret that an agent uses cannot be deleted.",
    command: () => ["secret", "rm", name],
    request: () => ({ method: "DELETE", path: path`/secrets/${name}` }),
    done: () => `Deleted ${name}`,
  };
}

/** @param {Secret} secret */
function users({ agents }) {
  return agents.length
    ? agents.map((name, index) => [index > 0 && ", ", objectLink("agent", name)])
    : h("span.muted", "No agent");
}

/** @type {import("../../ui/table.js").Column<Secret>[]} */
const COLUMNS = [
  { title: "Name", cell: (row) => h("strong", row.name) },
  { title: "Used by", wide: true, cell: users },
  { title: "Version", numeric: true, optional: true, cell: (row) => row.version },
  { title: "Updated", optional: true, cell: (row) => age(row.updated_at) },
  { title: "", cell: (row) => actionMenu(`Actions for ${row.name}`, [put(row), remove(row)]) },
];

/** @type {import("../../core/page.js").View} */
export default function secretsView(page) {
  const list = cursorTable(page, { path: () => inNamespace(page, "/secrets") });
  const none = empty({
    icon: "secret",
    title: "No secrets yet",
    text: "Create one, and name it under secrets in an agent's spec.",
    command: ["secret", "put", exampleName("api-key"), "key.txt"],
  });
  return () => [
    pageHeader({
      title: "Secrets",
      subtitle: "Encrypted values of up to 64 KiB. Only the agents that use a secret can read it.",
      actions: actionButton(put(), { primary: true }),
    }),
    card(
      { flush: true },
      namespaceToolbar(page),
      list({ label: "Secrets", columns: COLUMNS, key: (row) => row.name, empty: none }),
    ),
  ];
}
