// The saves of one replica: their size and lag, a timeline, and the files in one of them.

import { path, request, withQuery } from "../../api/client.js";
import { can } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { bytes, dateTime, micros } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton, openAction } from "../../ui/action.js";
import { card, empty, loaded, stat } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { age, iconButton, NONE } from "../../ui/text.js";
import { cursorPager } from "../content/cursor-table.js";
import { saveFile } from "../content/files.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("./types.js").Agent} Agent */
/** @typedef {import("./types.js").Checkpoint} Checkpoint */
/** @typedef {{path: string, kind: string, bytes: number, modified_at: number | null, target?: string}} SavedFile */

const MINUTE = 60_000;
const ROWS = [
  { label: "Last hour", step: MINUTE, cells: 60 },
  { label: "Last day", step: 60 * MINUTE, cells: 24 },
  { label: "Last week", step: 24 * 60 * MINUTE, cells: 7 },
];

/**
 * Whether the runners save the agent's files.
 * @param {Agent} agent
 */
export function hasSaves({ spec }) {
  return Boolean(spec.checkpoint?.directory || spec.files?.keep);
}

/**
 * The saves of one replica, oldest first. A replica has at most about 200.
 * @param {import("../../core/page.js").Page} page
 * @param {string} name
 * @param {() => number | null} replica
 */
export function liveSaves(page, name, replica) {
  const query = () => ({ digests: false, limit: 1000, replica: replica() });
  return page.live(() => (replica() ? withQuery(path`/agents/${name}/checkpoints`, query()) : null));
}

/**
 * The size and the lag of a replica's latest save.
 * @param {Agent} agent
 * @param {number} ordinal
 * @param {Checkpoint[] | undefined} saves
 */
export function saveFigures({ name, replicas }, ordinal, saves) {
  const latest = saves?.at(-1);
  const lag = saves?.findLast((save) => save.lag_millis !== undefined)?.lag_millis;
  const isBehind = replicas.find((replica) => replica.ordinal === ordinal)?.save_failure !== undefined;
  const owner = replicas.length > 1 ? `Replica ${ordinal}, saved ` : "Saved ";
  const target = href(path`/agents/${name}/checkpoints`, { replica: ordinal > 1 ? ordinal : null });
  return [
    stat({
      label: "Files",
      value: latest ? bytes(latest.bytes) : NONE,
      hint: latest ? [owner, age(latest.saved_at)] : "No save yet",
      href: target,
    }),
    stat({
      label: "Lag",
      value: isBehind ? "Not saved" : lag === undefined ? NONE : micros(lag * 1000),
      hint: isBehind ? "Its saves fail or are late" : "From a write to its save",
    }),
  ];
}

/**
 * @param {Agent} agent
 * @param {Checkpoint} save
 * @returns {Action}
 */
export function restore({ name, desired, spec }, { replica, version, saved_at: savedAt }) {
  const when = desired === "running" && spec.kind !== "job" ? "restarts with" : "next starts with";
  return {
    label: "Restore",
    icon: "rollback",
    title: `Restore save ${version}`,
    description: `Replica ${replica} ${when} its data of ${dateTime(savedAt)}. Its current data is kept, so you can undo this.`,
    command: () => ["agent", "restore", name, "--to", version],
    request: () => ({ method: "POST", path: path`/agents/${name}/restore`, body: { to: String(version) } }),
    done: () => `Requested a restore of ${name}/${replica} to save ${version}. The Checkpoints and Events tabs show the result.`,
  };
}

/**
 * Shows each recent minute, hour and day. One that has a save is a button that restores the last of them.
 * @param {Agent} agent
 * @param {Checkpoint[]} saves
 */
export function timeline(agent, saves) {
  const now = Math.max(Date.now(), saves.at(-1)?.saved_at ?? 0);
  const earlier = saves.slice(0, -1);
  const cell = (/** @type {number} */ start, /** @type {number} */ step) => {
    const isInside = (/** @type {Checkpoint | undefined} */ one) => one && one.saved_at >= start && one.saved_at < start + step;
    const save = earlier.findLast(isInside);
    if (!save) return h("span", isInside(saves.at(-1)) ? { class: "latest", title: "The latest save" } : {});
    const title = `${dateTime(save.saved_at)}, ${bytes(save.bytes)}`;
    if (!can("operator")) return h("span.saved", { title });
    const onclick = () => openAction(restore(agent, save));
    // The table has the same actions, without a tab stop for each minute of the hour.
    return h("button.saved", { type: "button", tabindex: -1, title, "aria-label": `Restore the save of ${title}`, onclick });
  };
  const row = (/** @type {(typeof ROWS)[number]} */ { label, step, cells }) => {
    const starts = Array.from({ length: cells }, (_, at) => (Math.floor(now / step) - cells + 1 + at) * step);
    return [
      h("span.muted", label),
      h(
        "div.timeline-row",
        { role: "group", "aria-label": label },
        starts.map((start) => cell(start, step)),
      ),
    ];
  };
  const hint = `Each filled mark has a save, and the right end is now.${can("operator") ? " Choose one to restore it." : ""}`;
  return card({ title: "Timeline" }, h("div.timeline", ROWS.map(row)), h("p.help", hint));
}

/**
 * Saves the response to a request as a file.
 * @param {string} source
 * @param {string} file
 */
export async function downloadTo(source, file) {
  const response = await request({ path: source, stream: true, timeout: 120_000 });
  const content = await response.blob().catch(() => {
    throw new Error("The download was interrupted. Try again, or use the command line, which can resume it.");
  });
  saveFile(file, content);
}

/**
 * @param {string} name
 * @param {number} version
 * @param {SavedFile} entry
 * @returns {Action}
 */
function downloadEntry(name, version, entry) {
  const file = `${entry.path.split("/").at(-1)}${entry.kind === "file" ? "" : ".tar"}`;
  return {
    label: "Download",
    icon: "download",
    title: `Download ${file}`,
    description: `Saves ${entry.path} as it was in save ${version}.`,
    command: () => ["agent", "files", name, `./${entry.path}`, "--at", version, "--out", `./${file}`],
    run: () => downloadTo(withQuery(path`/agents/${name}/files/content`, { at: version, path: entry.path }), file),
    done: () => `Downloaded ${file}`,
  };
}

/**
 * Returns the function that renders the files of the save that the URL names, if it names one.
 * @param {import("../../core/page.js").Page} page
 * @param {string} name
 */
export function savedFiles(page, name) {
  const at = () => (can("operator") ? page.query.get("save") : null);
  const query = () => ({ at: at(), limit: 50, continue: page.query.get("files") });
  // A save never changes.
  const files = page.live(() => at() && withQuery(path`/agents/${name}/files`, query()), { every: 0, events: false });
  const pager = cursorPager(page, "files");
  const content = (/** @type {{version: number, items: SavedFile[], continue: string | null}} */ list) => {
    /** @type {import("../../ui/table.js").Column<SavedFile>[]} */
    const columns = [
      { title: "Path", wide: true, cell: (row) => h("code", row.path, row.kind === "directory" && "/") },
      { title: "Size", numeric: true, cell: (row) => (row.kind === "file" ? bytes(row.bytes) : NONE) },
      { title: "Modified", optional: true, cell: (row) => age(row.modified_at) },
      { title: "", cell: (row) => actionButton(downloadEntry(name, list.version, row), { small: true }) },
    ];
    const none = empty({ title: "This save has no files" });
    return [table({ label: "Files", columns, rows: list.items, key: (row) => row.path, empty: none }), pager(list.continue)];
  };
  const close = iconButton("close", "Close the files", { onclick: () => page.setQuery({ save: null, files: null }) });
  return () => at() && card({ title: `Files in save ${at()}`, actions: close, flush: true }, loaded(files, content));
}
