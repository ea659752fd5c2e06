// An agent's checkpoints.

import { path, request } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { bytes } from "../../core/format.js";
import { actionMenu } from "../../ui/action.js";
import { card, empty } from "../../ui/layout.js";
import { age, NONE } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { saveFile } from "../content/files.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {{replica: number, version: number, bytes: number, sha256: string, epoch: number | null, saved_at: number, generation?: number, restoring?: boolean}} Checkpoint */

/**
 * @param {import("./types.js").Agent} agent
 * @param {Checkpoint} checkpoint
 * @returns {Action}
 */
function download({ name, spec }, { replica, version, bytes: size }) {
  const file = `${name}-${replica}-${version}.${spec.checkpoint?.directory ? "tar" : "bin"}`;
  return {
    label: "Download",
    icon: "download",
    title: `Download checkpoint ${version}`,
    description: `Saves ${bytes(size)} from replica ${replica} as ${file}.`,
    command: () => ["agent", "checkpoint", "get", name, version, "--out", file],
    async run() {
      const response = await request({ path: path`/agents/${name}/checkpoints/${version}`, stream: true, timeout: 120_000 });
      const content = await response.blob().catch(() => {
        throw new Error("The download was interrupted. Try again, or use the command line, which can resume it.");
      });
      saveFile(file, content);
    },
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

/** @type {import("./types.js").Tab} */
export function checkpointsTab(page, name) {
  const list = cursorTable(page, { path: () => path`/agents/${name}/checkpoints?digests=false` });
  const none = empty({
    icon: "download",
    title: "No checkpoints yet",
    text: "A checkpoint is a replica's saved state, which it gets back after a restart or a move. To save a directory automatically:",
    command: ["agent", "update", name, "--state-dir"],
  });
  return (agent) => {
    /** @type {import("../../ui/table.js").Column<Checkpoint>[]} */
    const columns = [
      { title: "Version", cell: (row) => row.version },
      { title: "Replica", numeric: true, cell: (row) => row.replica },
      { title: "Size", numeric: true, cell: (row) => bytes(row.bytes) },
      { title: "Saved", cell: (row) => [age(row.saved_at), row.epoch === null && [" ", h("span.tag", "by an operator")]] },
      {
        title: "Rollback",
        optional: true,
        cell: (row) => (row.restoring ? "At next start" : row.generation && `Generation ${row.generation}`),
      },
      { title: "SHA-256", wide: true, optional: true, cell: (row) => (row.sha256 ? h("code", row.sha256) : NONE) },
      {
        title: "",
        cell: (row) => actionMenu(`Actions for checkpoint ${row.version}`, [download(agent, row), remove(name, row)]),
      },
    ];
    return card({ flush: true }, list({ label: "Checkpoints", columns, key: (row) => row.version, empty: none }));
  };
}
