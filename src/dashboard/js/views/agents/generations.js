// The stored generations of an agent's spec, and the difference between any two.

import { path } from "../../api/client.js";
import { can } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { plural } from "../../core/format.js";
import { hrefWith } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, loaded } from "../../ui/layout.js";
import { filterSelect, table } from "../../ui/table.js";
import { age } from "../../ui/text.js";
import { diffView } from "../content/diff-view.js";
import { getExact, pretty } from "../content/json.js";
import { valueView } from "../content/value.js";
import { rollBack } from "./actions.js";

/** @typedef {{generation: number, until: number | null, placed: number, spec: Record<string, unknown>}} Generation */

/**
 * @param {Generation} generation
 * @param {Generation} [previous]
 */
function changedFields({ generation, spec }, previous) {
  if (!previous) return generation === 1 ? "First deployment" : "Oldest stored generation";
  const differs = (/** @type {string} */ key) => JSON.stringify(spec[key]) !== JSON.stringify(previous.spec[key]);
  const fields = Object.keys({ ...previous.spec, ...spec }).filter((key) => key !== "last_deploy" && differs(key));
  if (fields.length) return h("code", fields.join(", "));
  return can("operator") ? "Same spec" : "No visible change";
}

/**
 * @param {import("../../core/page.js").Page} page
 * @param {Generation[]} history Newest first.
 * @param {Generation} chosen
 */
function comparison(page, history, chosen) {
  const older = history.filter(({ generation }) => generation < chosen.generation);
  const others = [...older, ...history.filter(({ generation }) => generation > chosen.generation)];
  const base = others.find(({ generation }) => String(generation) === page.query.get("base")) ?? others[0];
  const options = others.map(({ generation }) => [String(generation), `Compared with ${generation}`]);
  return card(
    {
      title: [`Generation ${chosen.generation}`, chosen.placed > 0 && h("span.tag", plural(chosen.placed, "replica"))],
      actions: base && filterSelect(page, "base", "Compare with", options),
    },
    base ? diffView(pretty(base.spec), pretty(chosen.spec)) : valueView("Spec", pretty(chosen.spec), { json: true }),
    !can("operator") && h("p.help", "The values of environment variables are hidden from viewers, and so are their changes."),
  );
}

/**
 * @param {import("./types.js").Agent} agent
 * @param {Generation[]} history Newest first.
 * @param {Generation} chosen
 */
function historyTable(agent, history, chosen) {
  const link = (/** @type {Generation} */ row) =>
    h(
      "a.name",
      { href: hrefWith({ generation: row.generation, base: null }), "aria-current": row === chosen },
      `Generation ${row.generation}`,
    );
  return table({
    label: "Generations",
    rows: history,
    key: (row) => row.generation,
    columns: [
      { title: "Generation", cell: link },
      { title: "Changed", wide: true, optional: true, cell: (row) => changedFields(row, history[history.indexOf(row) + 1]) },
      { title: "Replaced", cell: (row) => (row.until === null ? badge("current", { tone: "ok" }) : age(row.until)) },
      { title: "", cell: (row) => row.until !== null && actionButton(rollBack(agent, row.generation), { small: true }) },
    ],
  });
}

/** @type {import("./types.js").Tab} */
export function generationsTab(page, name) {
  const stored = page.live(() => path`/agents/${name}/history`, { read: getExact });
  return (agent) =>
    loaded(stored, (/** @type {{items: Generation[]}} */ { items }) => {
      const history = items.toReversed();
      const chosen = history.find(({ generation }) => String(generation) === page.query.get("generation")) ?? history[0];
      return h("div.halves", card({ flush: true }, historyTable(agent, history, chosen)), comparison(page, history, chosen));
    });
}
