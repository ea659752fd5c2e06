// Shows a value of any size and encoding: a payload, a config or a spec. Only its start is rendered; the download has all of it.

import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";

const MAX_CHARACTERS = 65_536;
const MAX_DUMPED_BYTES = 1024;
const BYTES_PER_ROW = 16;

/**
 * Returns the text, or null if the bytes are not UTF-8 or contain NUL.
 * @param {Uint8Array} data
 */
export function decodeText(data) {
  try {
    return data.includes(0) ? null : new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
  } catch {
    return null;
  }
}

/** @param {Uint8Array} data */
function hexDump(data) {
  const rows = [];
  for (let offset = 0; offset < data.length; offset += BYTES_PER_ROW) {
    const row = [...data.subarray(offset, offset + BYTES_PER_ROW)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    rows.push(`${offset.toString(16).padStart(4, "0")}  ${hex.padEnd(BYTES_PER_ROW * 3)} ${text}`);
  }
  return rows.join("\n");
}

/**
 * Colours the keys, strings and other values of JSON.
 * @param {string} text
 */
function highlightJson(text) {
  return text.split(/("(?:[^"\\]|\\.)*":?|-?\d[\d.eE+-]*|true|false|null)/).map((part, index) => {
    if (index % 2 === 0) return part;
    return h("span", { class: part.endsWith(":") ? "json-key" : part.startsWith('"') ? "json-string" : "json-literal" }, part);
  });
}

/** Colouring adds an element for each token, which is too slow for long texts. */
const MAX_HIGHLIGHTED = 16_384;

/**
 * @param {string} label
 * @param {string | Uint8Array} value Bytes are shown as a hex dump.
 * @param {{json?: boolean}} [options]
 */
export function valueView(label, value, { json = false } = {}) {
  const isText = typeof value === "string";
  const [limit, unit] = isText ? [MAX_CHARACTERS, "characters"] : [MAX_DUMPED_BYTES, "bytes"];
  const text = isText ? value.slice(0, limit).replaceAll("\r\n", "\n") : hexDump(value.subarray(0, limit));
  const content = json && text.length <= MAX_HIGHLIGHTED ? highlightJson(text) : text;
  return [
    h("pre.code.value", { class: !isText && "hex", tabindex: 0, role: "group", "aria-label": label }, content),
    value.length > limit &&
      h("p.help", `Showing the first ${count(limit)} of ${count(value.length)} ${unit}. Download it to see all.`),
  ];
}
