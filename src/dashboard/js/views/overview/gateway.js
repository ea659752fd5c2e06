// Charts of the calls through the gateway, for the busiest agents.

import { path } from "../../api/client.js";
import { h, redraw } from "../../core/dom.js";
import { decimal } from "../../core/format.js";
import { lineChart, seriesOf } from "../../ui/chart.js";
import { card } from "../../ui/layout.js";

/** @typedef {import("../gateway/types.js").ExposedAgent} ExposedAgent */

const MINUTE = 60_000;
const CHARTED = 3;
const POLLING = { events: false, every: 10_000 };

/**
 * @param {string} label
 * @param {ExposedAgent[]} agents
 * @param {"count" | "errors"} field
 */
function chart(label, agents, field) {
  const series = agents.map(({ name, minutes }) => {
    const samples = minutes.map((calls) => ({ ...calls, at: calls.since }));
    return seriesOf(samples, MINUTE)(name, (calls) => calls[field]);
  });
  return card({ title: label }, lineChart({ label, format: decimal, series }));
}

/** @param {import("../../core/page.js").Page} page */
export function gatewayCharts(page) {
  const exposed = page.live(() => "/gateway/agents?limit=1000", POLLING);
  /** @type {string[]} */
  let busiest = [];
  const details = Array.from({ length: CHARTED }, (_, at) =>
    page.live(() => (at < busiest.length ? path`/gateway/agents/${busiest[at]}` : null), POLLING),
  );
  return () => {
    /** @type {ExposedAgent[]} */
    const called = exposed.data?.items.filter((/** @type {ExposedAgent} */ agent) => agent.calls.count > 0) ?? [];
    called.sort((one, other) => other.calls.count - one.calls.count);
    // In the order of their names, so that a line keeps its colour.
    const names = called.slice(0, CHARTED).map(({ name }) => name);
    if (names.sort().join() !== busiest.join()) {
      busiest = names;
      redraw();
    }
    const agents = details.map(({ data }) => data).filter((agent, at) => agent && agent.name === busiest[at]);
    if (agents.length === 0) return null;
    return h(
      "div.grid",
      chart("Gateway calls per minute", agents, "count"),
      chart("Gateway errors per minute", agents, "errors"),
    );
  };
}
