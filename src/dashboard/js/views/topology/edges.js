// The lines of the map: between managers, from managers to runners, and along migrations.

import { h } from "../../core/dom.js";
import { micros } from "../../core/format.js";

/** @typedef {import("./layout.js").Box} Box */
/** @typedef {import("./layout.js").Layout} Layout */

/** Where a line meets a row, measured from its top. */
const PORT = 23;

/**
 * Returns the round-trip time between two managers, as either of them measured it.
 * @param {any} a
 * @param {any} b
 * @returns {number | null}
 */
export function roundTrip(a, b) {
  const from = (/** @type {any} */ one, /** @type {any} */ other) =>
    one.reaches.find((/** @type {any} */ edge) => edge.manager === other.id)?.round_trip_micros;
  return from(a, b) ?? from(b, a) ?? null;
}

/**
 * With more than three managers, only the leader's connections are drawn.
 * @param {any} topology
 * @param {Layout} layout
 */
function peerEdges({ managers, leader }, layout) {
  const boxes = [...layout.managers.values()];
  const edges = boxes.flatMap((a, first) =>
    boxes.map((b, second) => {
      const [one, other] = [managers[first], managers[second]];
      const isLeaders = one.id === leader || other.id === leader;
      if (second <= first || (!isLeaders && managers.length > 3)) return null;
      const time = one.healthy && other.healthy ? roundTrip(one, other) : null;
      const inset = second - first === 1 ? 14 : -8;
      const [y1, y2] = [a.y + a.height / 2 + inset, b.y + b.height / 2 - inset];
      const reach = Math.min(90, 36 + 54 * (second - first - 1));
      const bend = a.x - (reach * 4) / 3;
      return h(
        "g.peer",
        { key: `${one.id} ${other.id}`, class: time === null ? "broken" : isLeaders && "leading" },
        h("path", { d: `M${a.x} ${y1}C${bend} ${y1} ${bend} ${y2} ${a.x} ${y2}` }),
        h("rect", { x: a.x - reach - 25, y: (y1 + y2) / 2 - 9, width: 50, height: 18 }),
        h("text", { x: a.x - reach, y: (y1 + y2) / 2 + 4 }, time === null ? "no reply" : micros(time)),
      );
    }),
  );
  return edges;
}

/**
 * @param {Layout} layout
 * @param {number | null} highlighted The manager under the pointer.
 */
function sessionEdges({ managers, frames }, highlighted) {
  /** @type {(key: string, manager: number | null, to: Box, sessions: number) => import("../../core/dom.js").Child} */
  const edge = (key, manager, to, sessions) => {
    const from = manager !== null && managers.get(manager);
    if (!from) return null;
    const [x, y, middle] = [from.x + from.width, from.y + from.height / 2, (from.x + from.width + to.x) / 2];
    // As a style, the path is animated when a runner moves to another manager.
    const d = `M${x} ${y}C${middle} ${y} ${middle} ${to.y + PORT} ${to.x} ${to.y + PORT}`;
    const style = { d: `path("${d}")`, "stroke-width": 1.2 + Math.log10(sessions) };
    return h("path.session", { key, d, style, class: manager === highlighted && "highlighted" });
  };
  return frames.flatMap(({ group, box, rows }) =>
    rows
      ? rows.map(({ member, box: row }) => edge(member.id, member.session, row, 1))
      : Object.entries(group.sessions).map(
          ([id, sessions]) => sessions > 0 && edge(`${id} ${group.key}`, Number(id), box, sessions),
        ),
  );
}

/**
 * @param {any[]} migrations
 * @param {Layout} layout
 */
function migrationEdges(migrations, { frames }) {
  const find = (/** @type {string} */ name, /** @type {string} */ key) => {
    const frame = frames.find(({ group }) => group.key === key);
    return frame?.rows ? frame.rows.find(({ member }) => member.name === name)?.box : frame?.box;
  };
  return migrations.map((migration) => {
    const [from, to] = [find(migration.from, migration.from_group), find(migration.to, migration.to_group)];
    if (!from || !to || from === to) return null;
    const [x, y1, y2] = [from.x + from.width, from.y + PORT, to.y + PORT];
    return h("path.migration", { key: migration.id, d: `M${x} ${y1}C${x + 30} ${y1} ${x + 30} ${y2} ${x} ${y2}m7 -5l-7 5l7 5` });
  });
}

/**
 * The nodes carry the same information as text, so the lines are hidden from screen readers.
 * @param {any} topology
 * @param {Layout} layout
 * @param {number | null} highlighted
 */
export function edges(topology, layout, highlighted) {
  return h(
    "svg.edges",
    { width: layout.width, height: layout.height, "aria-hidden": true },
    peerEdges(topology, layout),
    !layout.isNarrow && sessionEdges(layout, highlighted),
    migrationEdges(topology.migrations, layout),
  );
}
