/** The file formats of exported events and audit records. */

/** @typedef {Record<string, unknown>} Row */

/** @param {Row[]} rows */
export function toJsonLines(rows) {
  return rows.map((row) => `${JSON.stringify(row)}\n`).join("");
}

/** @type {Record<string, (value: any) => unknown>} */
const CSV_VALUES = { at: (time) => new Date(Number(time)).toISOString(), identity: (identity) => identity?.name };

/**
 * CSV as in RFC 4180, with a header line. The column `at` is written as an ISO 8601 time, and `identity` as its name.
 * @param {Row[]} rows
 * @param {string[]} columns
 */
export function toCsv(rows, columns) {
  const cells = (/** @type {Row} */ row) => columns.map((column) => CSV_VALUES[column]?.(row[column]) ?? row[column]);
  return [columns, ...rows.map(cells)].map((line) => `${line.map(csvCell).join(",")}\r\n`).join("");
}

/**
 * Spreadsheets run a cell that starts with `=`, `+`, `-` or `@` as a formula, even in quotes. An apostrophe makes it text.
 * @param {unknown} value
 */
export function csvCell(value) {
  const text = String(value ?? "");
  const inert = /^([\t\r\n]|\s*[=+\-@＝＋－＠])/.test(text) ? `'${text}` : text;
  return `"${inert.replaceAll('"', '""')}"`;
}
