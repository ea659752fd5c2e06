// Creating, editing and deleting configs.

import { path } from "../../api/client.js";
import { option } from "../../core/command.js";
import { currentPath, href, navigate, objectHref } from "../../core/router.js";
import { diffView } from "../content/diff-view.js";
import { contentArguments, fileField, withinLimit } from "../content/files.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("../../ui/form.js").Field} Field */
/** @typedef {import("../../ui/form.js").Values} Values */
/** @typedef {{name: string, version: number, contentType: string, data: Uint8Array<ArrayBuffer>, text: string | null}} Config */

const MAX_BYTES = 256 * 1024;

/**
 * @param {string} contentType
 * @param {string | null} text Null if the value can only be replaced with a file.
 * @returns {Field[]}
 */
function valueFields(contentType, text) {
  return [
    { name: "text", label: "Value", type: "textarea", rows: 12, value: text, when: ({ file }) => text !== null && !file },
    { name: "contentType", label: "Content type", value: contentType, required: true },
  ];
}

/**
 * @param {string} name
 * @param {Values} values
 */
function putCommand(name, { text, file, contentType }) {
  return [
    "config",
    "put",
    name,
    contentArguments({ text, file }, (value) => option("--value", value)),
    option("--content-type", contentType),
  ];
}

/**
 * @param {string} name
 * @param {Values} values
 */
function putRequest(name, { text, file, contentType }) {
  withinLimit(file ?? new Blob([text]), MAX_BYTES);
  if (!/^[ -~]+$/.test(contentType)) throw new Error("The content type must be ASCII, such as text/plain.");
  return { method: "PUT", path: path`/configs/${name}`, raw: file ?? text, contentType };
}

/** @type {Action} */
export const createConfig = {
  label: "New config",
  icon: "plus",
  submit: "Create",
  wide: true,
  fields: [{ name: "name", label: "Name", required: true, placeholder: "settings" }, ...valueFields("text/plain", "")],
  extra: (values) => fileField(values, "Or upload a file"),
  command: (values) => [putCommand(values.name || "NAME", values), "--create"],
  request: (values) => ({ ...putRequest(values.name, values), headers: { "If-None-Match": "*" } }),
  done(_, { name }) {
    navigate(objectHref("config", name));
    return `Created ${name}`;
  },
};

/**
 * @param {Config} config
 * @returns {Action}
 */
export function editConfig({ name, version, contentType, text }) {
  // A text area turns every line ending into LF. CRLF is restored on saving; a value with mixed endings is not edited as text.
  const ending = text?.includes("\r") ? "\r\n" : "\n";
  const lines = text?.split(ending);
  const editable = lines && !lines.some((line) => /[\r\n]/.test(line)) ? lines.join("\n") : null;
  const stored = (/** @type {Values} */ values) => ({ ...values, text: values.text.replaceAll("\n", ending) });
  return {
    label: "Edit",
    icon: "edit",
    title: `Edit ${name}`,
    submit: "Save",
    wide: true,
    description: editable === null && "This value is binary or has mixed line endings, so it can only be replaced with a file.",
    fields: valueFields(contentType, editable),
    extra: (values) => [
      fileField(values, editable === null ? "File" : "Or upload a file"),
      editable !== null && !values.file && values.text !== editable && diffView(editable, values.text),
    ],
    command: (values) => [putCommand(name, stored(values)), "--if-version", version],
    request(values) {
      if (editable === null && !values.file) throw new Error("Choose the file with the new value.");
      return { ...putRequest(name, stored(values)), version };
    },
    done: () => `Saved ${name}`,
  };
}

/**
 * @param {{name: string}} config
 * @returns {Action}
 */
export function deleteConfig({ name }) {
  return {
    label: "Delete",
    icon: "trash",
    danger: true,
    title: `Delete ${name}`,
    description: "This cannot be undone. An agent that uses this config waits for it before its next start.",
    command: () => ["config", "rm", name],
    request: () => ({ method: "DELETE", path: path`/configs/${name}` }),
    done() {
      if (currentPath() !== "/configs") navigate(href("/configs"));
      return `Deleted ${name}`;
    },
  };
}
