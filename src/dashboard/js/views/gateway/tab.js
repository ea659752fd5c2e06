// The tab of an exposed agent: its URLs, and charts of its calls.

import { path } from "../../api/client.js";
import { h, redraw } from "../../core/dom.js";
import { count, decimal, micros } from "../../core/format.js";
import { lineChart, seriesOf } from "../../ui/chart.js";
import { card, empty, keyValues, loaded, notice, stat } from "../../ui/layout.js";
import { reasonText } from "../../ui/text.js";
import { accessText, latencyText, protocolText, urlText } from "./cells.js";

const MINUTE = 60_000;

/** @param {import("./types.js").Calls[]} minutes */
export function callCharts(minutes) {
  const samples = minutes.map((calls) => ({ ...calls, at: calls.since }));
  const series = seriesOf(samples, MINUTE);
  const chart = (/** @type {import("../../ui/chart.js").Chart} */ options) => card({ title: options.label }, lineChart(options));
  return h(
    "div.grid",
    chart({
      label: "Calls per minute",
      format: decimal,
      series: [series("All", (calls) => calls.count), { ...series("Errors", (calls) => calls.errors), style: 3 }],
    }),
    chart({
      label: "Time to first byte",
      format: micros,
      series: [series("Median", (calls) => calls.p50_micros), series("p99", (calls) => calls.p99_micros)],
    }),
  );
}

/** @param {import("./types.js").ExposedAgent} agent */
function details(agent) {
  const { calls } = agent;
  return [
    agent.problem && notice("warn", reasonText(agent.problem)),
    (agent.certificates ?? []).map(({ problem }) => problem && notice("warn", reasonText(problem))),
    card(
      {},
      keyValues([
        ["URL", urlText(agent, agent.url)],
        agent.host_url && ["Own host name", urlText(agent, agent.host_url)],
        !!agent.custom_urls?.length && ["Custom hosts", agent.custom_urls.map((url) => h("div", urlText(agent, url)))],
        ["Protocol", protocolText(agent)],
        ["Access", accessText(agent)],
      ]),
    ),
    h(
      "div.stats",
      stat({ label: "Calls", value: count(calls.count), hint: "In the last 15 minutes" }),
      stat({ label: "Errors", value: count(calls.errors), hint: "Status 500 or above" }),
      agent.protocol === "webhook" &&
        stat({ label: "Refused signatures", value: count(calls.refused_signatures), hint: "Missing, wrong or too old" }),
      stat({ label: "Median", value: latencyText(calls.p50_micros), hint: "Time to first byte" }),
      stat({ label: "p99", value: latencyText(calls.p99_micros), hint: "Time to first byte" }),
    ),
    callCharts(agent.minutes),
  ];
}

/** @type {import("../agents/types.js").Tab} */
export function gatewayTab(page, name) {
  let isExposed = false;
  const exposed = page.live(() => (isExposed ? path`/gateway/agents/${name}` : null), { events: false });
  const none = empty({ icon: "gateway", title: "Not exposed", command: ["agent", "update", name, "--expose", "http"] });
  return ({ spec }) => {
    if (isExposed !== Boolean(spec.expose)) {
      isExposed = !isExposed;
      redraw();
    }
    return isExposed ? loaded(exposed, details) : card({}, none);
  };
}
