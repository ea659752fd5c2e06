// An agent's checkpoints.

import { path } from "../../api/client.js";
import { can } from "../../api/session.js";
import { h, redraw } from "../../core/dom.js";
import { bytes } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionMenu } from "../../ui/action.js";
import { card, empty, loaded } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { age, NONE } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { chosenReplica, replicaSelect } from "./replicas.js";
import { downloadTo, hasSaves, liveSaves, restore, savedFiles, saveFigures, timeline } from "./saves.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("./types.js").Checkpoint} Checkpoint */

/**
 * @param {import("./types.js").Agent} agent
 * @param {Checkpoint} checkpoint
 * @returns {Action}
 */
function download(agent, { replica, version, bytes: size }) {
  const { name } = agent;
  const file = `${name}-${replica}-${version}.${hasSaves(agent) ? "tar" : "bin"}`;
  return {
    label: "Download",
    icon: "download",
    title: `Download checkpoint ${version}`,
    description: `Saves ${bytes(size)} from replica ${replica} as ${file}.`,
    command: () => ["agent", "checkpoint", "get", name, version, "--out", file],
    run: () => downloadTo(path`/agents/${name}/checkpoints/${version}`, file),
    done: () => `Downloaded ${file}`,
  };
}

/**
 * @param {string} name
 * @param {Checkpoint} checkpoint
 * @returns {Action}
 */
function remove(name, { replica, version }) {
  return {
    label: "Delete",
    icon: "trash",
    danger: true,
    title: `Delete checkpoint ${version}`,
    description: `This cannot be undone. If it is the latest checkpoint of replica ${replica}, the replica next starts from the previous one, or without one.`,
    command: () => ["agent", "checkpoint", "rm", name, version],
    request: () => ({ method: "DELETE", path: path`/agents/${name}/checkpoints/${version}` }),
    done: () => `Deleted checkpoint ${version}`,
  };
}

/**
 * Why a checkpoint is special, if it is.
 * @param {Checkpoint} checkpoint
 * @param {Checkpoint | undefined} next The replica's next one, if it is known.
 */
function note({ restoring, generation, restored_from: from, epoch }, next) {
  if (restoring) return "Restored at the next start";
  if (next?.restored_from) return "Before a restore";
  if (generation) return `End of generation ${generation}`;
  return from ? `Restored from ${from}` : epoch === null && "Uploaded by an operator";
}

/**
 * @param {import("./types.js").Agent} agent
 * @param {Checkpoint[]} saves All of one replica, oldest first; none for a page with those of several.
 * @returns {import("../../ui/table.js").Column<Checkpoint>[]}
 */
function columnsOf(agent, saves) {
  const { name } = agent;
  const isOfOne = saves.length > 0;
  const files = (/** @type {Checkpoint} */ { replica, version }) =>
    h("a", { href: href(path`/agents/${name}/checkpoints`, { replica, save: version }), title: "Show its files" }, version);
  const actions = (/** @type {Checkpoint} */ row) => [
    row !== saves.at(-1) && restore(agent, row),
    download(agent, row),
    remove(name, row),
  ];
  return [
    { title: "Version", cell: (row) => (isOfOne && can("operator") ? files(row) : row.version) },
    ...(isOfOne ? [] : [{ title: "Replica", numeric: true, cell: (/** @type {Checkpoint} */ row) => row.replica }]),
    { title: "Size", numeric: true, cell: (row) => bytes(row.bytes) },
    { title: "Saved", cell: (row) => age(row.saved_at) },
    { title: "Note", wide: isOfOne, optional: true, cell: (row) => note(row, saves[saves.indexOf(row) + 1]) },
    ...(isOfOne
      ? []
      : [
          {
            title: "SHA-256",
            wide: true,
            optional: true,
            cell: (/** @type {Checkpoint} */ row) => (row.sha256 ? h("code", row.sha256) : NONE),
          },
        ]),
    { title: "", cell: (row) => actionMenu(`Actions for checkpoint ${row.version}`, actions(row)) },
  ];
}

/** @type {import("./types.js").Tab} */
export function checkpointsTab(page, name) {
  /** @type {boolean | null} Unknown until the agent is loaded. */
  let isSaved = null;
  const list = cursorTable(page, { path: () => (isSaved === false ? path`/agents/${name}/checkpoints?digests=false` : null) });
  const saves = liveSaves(page, name, () => (isSaved ? chosenReplica(page) : null));
  const files = savedFiles(page, name);
  const none = empty({
    icon: "download",
    title: "No checkpoints yet",
    text: "A checkpoint is a replica's saved state, which it gets back after a restart or a move. To save a directory automatically:",
    command: ["agent", "update", name, "--state-dir"],
  });
  const noSaves = empty({ icon: "download", title: "No saves yet", text: "A replica saves when it writes a file." });
  const key = (/** @type {Checkpoint} */ row) => row.version;
  return (agent) => {
    if (isSaved !== hasSaves(agent)) {
      isSaved = hasSaves(agent);
      redraw();
    }
    if (!isSaved) return card({ flush: true }, list({ label: "Checkpoints", columns: columnsOf(agent, []), key, empty: none }));
    const history = (/** @type {{items: Checkpoint[]}} */ { items }) => [
      h("div.stats", saveFigures(agent, chosenReplica(page), items)),
      timeline(agent, items),
      files(),
      card(
        { title: "Saves", flush: true },
        table({ label: "Checkpoints", columns: columnsOf(agent, items), rows: items.toReversed(), key, empty: noSaves }),
      ),
    ];
    return [agent.replicas.length > 1 && h("div.row", replicaSelect(page, agent)), loaded(saves, history)];
  };
}
