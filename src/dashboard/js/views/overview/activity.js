// Live charts of requests, latency and messages.

import { h } from "../../core/dom.js";
import { decimal, micros } from "../../core/format.js";
import { lineChart, seriesOf } from "../../ui/chart.js";
import { card, loaded } from "../../ui/layout.js";

const perSecond = (/** @type {number} */ rate) => `${decimal(rate)}/s`;

/** @param {{step_seconds: number, unanswered: number[], points: any[]}} activity */
function charts({ step_seconds: step, unanswered, points }) {
  const series = seriesOf(points, step * 1000);
  const rate = (/** @type {string} */ name, /** @type {(point: any) => number} */ read) =>
    series(name, (point) => read(point) / step);
  const chart = (/** @type {import("../../ui/chart.js").Chart} */ options) => card({ title: options.label }, lineChart(options));
  return [
    h(
      "div.grid",
      chart({
        label: "API requests",
        format: perSecond,
        series: [rate("All", (point) => point.requests), { ...rate("Server errors", (point) => point.server_errors), style: 3 }],
      }),
      chart({
        label: "API latency",
        format: micros,
        series: [series("Median", (point) => point.p50_micros), series("p99", (point) => point.p99_micros)],
      }),
      chart({
        label: "Messages",
        format: perSecond,
        series: [
          rate("Sent", ({ messages }) => messages.sent),
          rate("Acked", ({ messages }) => messages.acknowledged),
          rate("Dead", ({ messages }) => messages.dead),
        ],
      }),
    ),
    unanswered.length > 0 &&
      h("p.help", `The charts lack the requests of manager ${unanswered.join(" and ")}, which did not respond.`),
  ];
}

/** @param {import("../../core/page.js").Page} page */
export function activityCharts(page) {
  const activity = page.live(() => "/cluster/activity", { events: false });
  return () => loaded(activity, charts);
}
