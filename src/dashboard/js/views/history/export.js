// Exports the newest events or audit records that match the filters, as a file.

import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { notice } from "../../ui/layout.js";
import { saveFile } from "../content/files.js";
import { toCsv, toJsonLines } from "./formats.js";

/** @typedef {import("./formats.js").Row} Row */
/**
 * @typedef {object} Export
 * @property {string} name The name of the file.
 * @property {string} noun
 * @property {string[]} columns Of the CSV file.
 * @property {import("../../core/command.js").Arguments} command
 * @property {string | null} [apiPath] The request, if it has a filter that the command line lacks.
 * @property {(position: string | null, limit: number) => Promise<{rows: Row[], next: string | null}>} read Newest first.
 */

const MAX_RECORDS = 10_000;
/** The API's largest page, and the most that the command line prints. */
const PAGE_SIZE = 1000;

/** @param {Export["read"]} read */
async function readNewest(read) {
  /** @type {Row[]} */
  const all = [];
  /** @type {string | null} */
  let position = null;
  do {
    const { rows, next } = await read(position, Math.min(PAGE_SIZE, MAX_RECORDS - all.length));
    all.push(...rows);
    position = next;
  } while (position && all.length < MAX_RECORDS);
  return all;
}

/**
 * @param {Export} source
 * @returns {import("../../ui/action.js").Action}
 */
export function exportAction({ name, noun, columns, command, apiPath, read }) {
  const options = [
    ["jsonl", "JSON lines"],
    ["csv", "CSV"],
  ];
  const help = "In CSV, a value that a spreadsheet would run as a formula gets a leading apostrophe.";
  return {
    label: "Export",
    icon: "download",
    role: "viewer",
    title: `Export ${noun}s`,
    description: `Saves the newest ${count(MAX_RECORDS)} ${noun}s that match the filters, newest first. The command below saves the newest ${count(PAGE_SIZE)} as JSON lines.`,
    fields: [{ name: "format", label: "Format", type: "select", options, help }],
    extra: () =>
      apiPath &&
      notice("info", "The command line lacks some of these filters. The API has all: ", h("code", `GET /api/v1${apiPath}`)),
    command: () => [command, "-n", PAGE_SIZE, "-o", "jsonl", { raw: `> ${name}.jsonl` }],
    async run({ format }) {
      const rows = await readNewest(read);
      saveFile(`${name}.${format}`, format === "csv" ? toCsv(rows, columns) : toJsonLines(rows));
      return rows.length;
    },
    done: (total) => `Exported ${total === MAX_RECORDS ? "the newest " : ""}${plural(total, noun)}`,
  };
}
