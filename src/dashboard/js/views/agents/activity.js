// The tab with an agent's CPU, memory and calls, and a timeline of its deploys, crashes and moves.

import { path, withQuery } from "../../api/client.js";
import { h, redraw } from "../../core/dom.js";
import { bytes, cores } from "../../core/format.js";
import { lineChart, seriesOf } from "../../ui/chart.js";
import { card, empty, loaded } from "../../ui/layout.js";
import { callCharts } from "../gateway/tab.js";
import { eventTable } from "../history/event-list.js";

/** @typedef {{ordinal: number, at: number, cpu_time_millis: number, memory_bytes: number}} Usage */
/** @typedef {{at: number, cpu: number[], memory: number[]}} Sample The values of all replicas that were measured. */

const POLL = 2000;
const MAX_STEP = 5 * POLL;
const MAX_SAMPLES = 450;
const MAX_EVENTS = 50;

/** The steps between two milestones, which the Events tab still shows. */
const STEPS = new Set(["pending", "running", "stopping", "rollout_started", "migration_started"]);

/**
 * @param {Usage[]} now
 * @param {Usage[]} before
 * @returns {Sample}
 */
function sampleOf(now, before) {
  const cpu = now.flatMap((usage) => {
    const last = before.find(({ ordinal }) => ordinal === usage.ordinal);
    // The counter starts again with each process.
    const isComparable = last && last.at < usage.at && last.cpu_time_millis <= usage.cpu_time_millis;
    return isComparable ? [Math.round((1000 * (usage.cpu_time_millis - last.cpu_time_millis)) / (usage.at - last.at))] : [];
  });
  return { at: now[0].at, cpu, memory: now.map((usage) => usage.memory_bytes) };
}

/**
 * @param {string} label
 * @param {Sample[]} samples
 * @param {"cpu" | "memory"} field
 */
function usageChart(label, samples, field) {
  const measured = samples.filter((sample) => sample[field].length > 0);
  const series = seriesOf(measured, MAX_STEP);
  const mean = (/** @type {number[]} */ values) => Math.round(values.reduce((sum, value) => sum + value) / values.length);
  const lines = measured.some((sample) => sample[field].length > 1)
    ? [series("Mean", (sample) => mean(sample[field])), series("Highest", (sample) => Math.max(...sample[field]))]
    : [series("Used", (sample) => sample[field][0])];
  const binary = field === "memory";
  return card({ title: label }, lineChart({ label, format: binary ? bytes : cores, binary, series: lines }));
}

/**
 * A replica also enters `starting` when it is restarted after a crash.
 * @param {import("../history/event-list.js").Event} event
 * @param {number} at
 * @param {import("../history/event-list.js").Event[]} all
 */
function isMilestone({ event }, at, all) {
  return !STEPS.has(event) && !(event === "starting" && all[at - 1]?.event === "assigned");
}

/** @type {import("./types.js").Tab} */
export function activityTab(page, name) {
  let isExposed = false;
  const usage = page.live(() => path`/agents/${name}/usage`, { events: false, every: POLL });
  const calls = page.live(() => (isExposed ? path`/gateway/agents/${name}` : null), { events: false });
  const events = page.live(() => withQuery("/events", { kind: "agent", object: name, limit: 4 * MAX_EVENTS, newest: true }));
  const none = empty({ icon: "events", title: "No deploys, crashes or moves in the last seven days" });
  /** @type {Sample[]} */
  let samples = [];
  /** @type {Usage[]} */
  let before = [];
  return ({ spec }) => {
    if (isExposed !== Boolean(spec.expose)) {
      isExposed = !isExposed;
      redraw();
    }
    /** @type {Usage[]} */
    const now = usage.data?.replicas ?? before;
    if (now !== before && now.length > 0) samples = [...samples, sampleOf(now, before)].slice(-MAX_SAMPLES);
    before = now;
    const timeline = loaded(events, ({ items }) =>
      eventTable(items.filter(isMilestone).slice(-MAX_EVENTS), { hasSubject: false, empty: none }),
    );
    return [
      h("div.grid", usageChart("CPU per replica", samples, "cpu"), usageChart("Memory per replica", samples, "memory")),
      calls.data && callCharts(calls.data.minutes),
      card({ title: "Timeline", flush: true }, timeline),
    ];
  };
}
