// The fields of the form that sends a message, and the request and the command line that they describe.

import { option } from "../../core/command.js";
import { contentArguments, withinLimit } from "../content/files.js";
import { parseInput } from "../content/json.js";
import { decodeText } from "../content/value.js";

/** @typedef {import("../../ui/form.js").Values} Values */

const MAX_PAYLOAD = 8 * 1024 * 1024;

/** @type {Record<string, import("../../ui/form.js").Field>} */
export const FIELDS = {
  to: {
    name: "to",
    label: "To",
    required: true,
    placeholder: "shop-worker",
    help: "An agent, agent/2, agent@KEY, topic:NAME, inbox:NAME, container:NAME or all.",
  },
  mode: {
    name: "mode",
    label: "Kind",
    type: "select",
    options: [
      ["send", "Message"],
      ["request", "Request"],
    ],
  },
  format: {
    name: "format",
    label: "Format",
    type: "select",
    options: [
      ["text", "Text"],
      ["json", "JSON"],
    ],
    when: ({ file }) => !file,
  },
  wait: {
    name: "wait",
    label: "Seconds to wait",
    type: "number",
    value: 30,
    min: 1,
    max: 60,
    required: true,
    when: ({ mode }) => mode === "request",
  },
  text: { name: "text", label: "Payload", type: "textarea", rows: 7, when: ({ file }) => !file },
  priority: {
    name: "priority",
    label: "Priority",
    type: "select",
    value: "normal",
    options: [
      ["low", "Low"],
      ["normal", "Normal"],
      ["high", "High"],
      ["critical", "Critical"],
    ],
  },
  key: { name: "key", label: "Ordering key" },
  headers: { name: "headers", label: "Headers", type: "textarea", rows: 2, placeholder: "name=value, one on each line" },
  transient: {
    name: "transient",
    label: "Transient",
    type: "checkbox",
    help: "Delivered at most once, to running agents only, and not stored.",
  },
};

/**
 * @param {Values} values
 * @returns {string[]}
 */
function headerLines({ headers }) {
  return headers.split("\n").filter((/** @type {string} */ line) => line.trim());
}

/** @param {string} line */
function parseHeader(line) {
  const at = line.indexOf("=");
  if (at < 1) throw new Error(`\`${line}\` is not a header. Write each one as name=value.`);
  return [line.slice(0, at), line.slice(at + 1)];
}

/** @param {Values} values */
export function commandOf(values) {
  const { to, mode, format, wait, text, file, priority, key, transient } = values;
  const options = [
    format === "json" && !file && "--json",
    mode === "request" && ["--wait", `${wait}s`],
    priority !== "normal" && ["--priority", priority],
    option("--key", key),
    headerLines(values).map((line) => option("--header", line)),
    transient && "--transient",
  ];
  const inline = (/** @type {string} */ payload) => [payload.startsWith("-") && "--", payload];
  return ["hub", mode, to.trim() || "ADDRESS", options, contentArguments({ text, file }, inline, "--file")];
}

/** @param {Uint8Array} data */
function toBase64(data) {
  const parts = [];
  for (let start = 0; start < data.length; start += 8192) parts.push(String.fromCharCode(...data.subarray(start, start + 8192)));
  return btoa(parts.join(""));
}

/**
 * Returns the payload as a member of a JSON object. Like the command line, it sends a file as text if that is valid UTF-8.
 * @param {Values} values
 */
async function payloadMember({ format, text, file }) {
  const content = withinLimit(file ?? new Blob([text]), MAX_PAYLOAD);
  if (file) {
    const data = new Uint8Array(await content.arrayBuffer());
    const decoded = decodeText(data);
    return decoded === null ? `"base64":"${toBase64(data)}"` : `"text":${JSON.stringify(decoded)}`;
  }
  if (format === "text") return `"text":${JSON.stringify(text)}`;
  parseInput(text);
  // Valid JSON is sent as typed, with its keys in their order.
  return `"json":${text}`;
}

/**
 * Throws an `Error` for bad input.
 * @param {Values} values
 * @returns {Promise<import("../../api/client.js").ApiRequest>}
 */
export async function requestOf(values) {
  const { to, mode, wait, priority, key, transient } = values;
  const headers = Object.fromEntries(headerLines(values).map(parseHeader));
  const envelope = JSON.stringify({ to: to.trim(), priority, key: key || undefined, headers, transient });
  const raw = `${envelope.slice(0, -1)},${await payloadMember(values)}}`;
  const target =
    mode === "request" ? { path: `/hub/request?timeout=${wait}`, timeout: (wait + 30) * 1000 } : { path: "/hub/send" };
  return { method: "POST", raw, contentType: "application/json", ...target };
}
