// A picture of who sends to whom: senders on the left, receivers on the right, and a line for each pair.
//
// The names are HTML and only the lines are SVG, so the picture stretches to any width without scaling its text.

import { h } from "../../core/dom.js";
import { decimal, words } from "../../core/format.js";
import { icon } from "../../ui/icons.js";

/** @typedef {{kind: string, name: string | null}} Party */
/** @typedef {{from: Party, to: Party, messages: number, bytes: number, per_second: number}} Pair */
/** @typedef {{id: string, party: Party, rate: number, y: number}} Node */

const ROW_HEIGHT = 44;
const MAX_STROKE = 18;

/** @type {Record<string, string>} */
const ICONS = {
  agent: "agent",
  operator: "token",
  cluster: "manager",
  inbox: "inbox",
  container: "container",
  topic: "message",
  webhook: "gateway",
};

/** @type {Record<string, string>} */
const NAMELESS = { cluster: "Cluster events", all: "All agents", reply: "Replies", webhook: "Webhooks" };

/** @param {Party} party */
export function partyName({ kind, name }) {
  // The API withholds the names that the token does not cover.
  if (name === null) return NAMELESS[kind] ?? `${words(kind)} outside your namespaces`;
  return kind === "agent" ? name : `${kind}:${name}`;
}

/** @param {number} perSecond */
export function rate(perSecond) {
  return perSecond < 0.01 ? "<0.01/s" : `${decimal(Math.round(perSecond * 100) / 100)}/s`;
}

/**
 * Returns the parties at one end, in the order of their first pair, centred in the picture.
 * @param {Pair[]} pairs
 * @param {"from" | "to"} end
 * @param {number} rows
 * @returns {Map<string, Node>}
 */
function column(pairs, end, rows) {
  const groups = [...Map.groupBy(pairs, (pair) => partyName(pair[end]))];
  const nodes = groups.map(([id, group], index) => ({
    id,
    party: group[0][end],
    rate: group.reduce((sum, pair) => sum + pair.per_second, 0),
    y: ((rows - groups.length) / 2 + index + 0.5) * ROW_HEIGHT,
  }));
  return new Map(nodes.map((node) => [node.id, node]));
}

/** Returns the function that draws the pairs. Pointing at a name highlights its lines. */
export function flowDiagram() {
  /** @type {{end: "from" | "to", id: string} | null} */
  let pointed = null;

  /** @type {(end: "from" | "to", nodes: Map<string, Node>) => import("../../core/dom.js").Child} */
  const names = (end, nodes) => {
    const point = (/** @type {string | null} */ id) => () => {
      pointed = id === null ? null : { end, id };
    };
    const boxes = [...nodes.values()].map(({ id, party, rate: total }) =>
      h(
        "div.flow-node",
        { key: id, title: id, onpointerenter: point(id), onpointerleave: point(null) },
        icon(ICONS[party.kind] ?? "send"),
        h("span.flow-name", id),
        h("span.count.optional", rate(total)),
      ),
    );
    return h("div.flow-column", boxes);
  };

  return (/** @type {Pair[]} */ busiest) => {
    // An order by name stays the same while the rates change, and receivers follow their senders, so few lines cross.
    const nameOf = (/** @type {Pair} */ { from, to }) => `${partyName(from)} ${partyName(to)}`;
    const pairs = busiest.toSorted((left, right) => nameOf(left).localeCompare(nameOf(right)));
    const rows = Math.max(column(pairs, "from", 0).size, column(pairs, "to", 0).size);
    const [senders, receivers] = [column(pairs, "from", rows), column(pairs, "to", rows)];
    const most = Math.max(...pairs.map((pair) => pair.messages));
    const lines = pairs.map((pair) => {
      const [start, end] = [senders.get(partyName(pair.from))?.y, receivers.get(partyName(pair.to))?.y];
      return h("path", {
        key: pairs.indexOf(pair),
        d: `M0 ${start}C50 ${start} 50 ${end} 100 ${end}`,
        "stroke-width": 1.5 + (MAX_STROKE - 1.5) * (pair.messages / most),
        class: pointed && (partyName(pair[pointed.end]) === pointed.id ? "lit" : "dim"),
      });
    });
    const height = rows * ROW_HEIGHT;
    return h(
      "div.flow",
      {
        role: "img",
        "aria-label": "Senders and their receivers. The table below has the same data.",
        style: { "--row": `${ROW_HEIGHT}px` },
      },
      h("span.help", "Senders"),
      h("span"),
      h("span.help", "Receivers"),
      names("from", senders),
      h("svg", { viewBox: `0 0 100 ${height}`, preserveAspectRatio: "none", height }, lines),
      names("to", receivers),
    );
  };
}
