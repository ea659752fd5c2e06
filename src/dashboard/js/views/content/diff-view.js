// A unified diff of two texts.

import { h } from "../../core/dom.js";
import { plural } from "../../core/format.js";
import { collapse, diffLines } from "./diff.js";

const MAX_ROWS = 1000;
const SIGNS = { same: " ", added: "+", removed: "−" };
const TAGS = { same: "span", added: "ins", removed: "del" };

/** The page is redrawn far more often than its diff changes. */
let last = { before: "", after: "", rows: collapse([]) };

/** @param {import("./diff.js").DiffRow} row */
function rowView(row) {
  if (row.kind === "skipped") return h("div.skipped", plural(row.count, "unchanged line"));
  return h("div", { class: row.kind }, h("span.sign", SIGNS[row.kind]), h(TAGS[row.kind], row.text));
}

/**
 * @param {string} before
 * @param {string} after
 */
export function diffView(before, after) {
  if (before === after) return h("p.muted", "No differences.");
  if (last.before !== before || last.after !== after) last = { before, after, rows: collapse(diffLines(before, after)) };
  const more = last.rows.length - MAX_ROWS;
  return h(
    "div.diff",
    { tabindex: 0, role: "group", "aria-label": "Changes" },
    last.rows.slice(0, MAX_ROWS).map(rowView),
    more > 0 && h("div.skipped", `${plural(more, "more line")} not shown`),
  );
}
