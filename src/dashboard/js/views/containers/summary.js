// The first tab of a container: allocated and used resources, details and capabilities.

import { path } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { bytes, cores, count, words } from "../../core/format.js";
import { lineChart, seriesOf } from "../../ui/chart.js";
import { card, keyValues } from "../../ui/layout.js";
import { meter } from "../../ui/meter.js";
import { age, labelList, NONE, objectLink, reasonText } from "../../ui/text.js";

/** Samples further apart than this are not joined by a line. */
const MAX_SAMPLE_STEP = 60_000;

const rate = (/** @type {number} */ value) => `${bytes(value)}/s`;

/**
 * @param {any} container
 * @param {any[]} samples
 */
function usageCharts({ used: allocated, resources: capacity }, samples) {
  const series = seriesOf(samples, MAX_SAMPLE_STEP);
  const of = (/** @type {string} */ label, /** @type {string} */ name) => series(label, (sample) => sample[name]);
  /** @type {(title: string, name: string, format: (value: number) => string) => import("../../core/dom.js").Child} */
  const resource = (title, name, format) => {
    const [value, max] = [allocated[name], capacity[name]];
    return card(
      { title },
      meter({ value, max, label: `${title} allocated`, text: `${format(value)} of ${format(max)} allocated` }),
      lineChart({ label: `${title} used`, format, binary: format === bytes, height: 104, series: [of("Used", name)] }),
    );
  };
  /** @type {(label: string, lines: import("../../ui/chart.js").Series[]) => import("../../core/dom.js").Child} */
  const traffic = (label, lines) =>
    card({ title: label }, lineChart({ label, format: rate, binary: true, height: 104, series: lines }));
  return [
    h("div.grid", resource("CPU", "cpu_millis", cores), resource("Memory", "memory_bytes", bytes)),
    h(
      "div.grid",
      traffic("Network", [of("Received", "receive_rate"), of("Sent", "send_rate")]),
      traffic("Disk", [of("Read", "disk_read_rate"), of("Written", "disk_write_rate")]),
    ),
  ];
}

/** @param {string[]} values */
function tagList(values) {
  return values.length
    ? h(
        "span.tags",
        values.map((value) => h("span.tag", { title: value }, value)),
      )
    : NONE;
}

/**
 * @param {any} container
 * @param {string | undefined} engine The name of its engine.
 */
function details(container, engine) {
  const mono = (/** @type {string | null} */ text) => (text ? h("span.mono", text) : NONE);
  return keyValues([
    ["ID", mono(container.id)],
    ["Labels", labelList(container.labels)],
    ["Address", mono(container.address)],
    ["Session", container.manager === null ? NONE : `Manager ${container.manager}`],
    container.fingerprint && ["Fingerprint", mono(container.fingerprint)],
    engine && ["Engine", objectLink("engine", engine)],
    container.image && ["Image", mono(container.image)],
    container.networks.length && ["Networks", tagList(container.networks)],
    container.health !== "unchecked" && ["Health check", words(container.health)],
    container.adoption && ["Adoption", reasonText(container.adoption)],
    container.fenced && ["Fenced", "Its agents can no longer act"],
    ["Registered", age(container.registered_at)],
  ]);
}

/** @param {any} container */
function capabilities({ capabilities: reported, assessment: host, resources, used }) {
  if (!host) return h("p.muted", "The runner reports its capabilities when it connects.");
  const { own_users: ownUsers, unprivileged, filtered, reason } = host.separation;
  const isolation = [ownUsers && "own users", unprivileged && "unprivileged", filtered && "system call filter"].filter(Boolean);
  const limit = (/** @type {number | null} */ value, /** @type {(value: number) => string} */ format) =>
    value === null ? "" : `, limited to ${format(value)}`;
  return keyValues([
    ["Platform", `${reported.platform}, kernel ${host.kernel}`],
    ["Runner", reported.runner],
    ["Agents' ports", host.firewall === "active" ? "Closed unless published" : "Open to the container's network"],
    ["CPUs", count(host.cpus) + limit(host.cpu_limit_millis, cores)],
    ["Memory", bytes(host.memory_bytes) + limit(host.memory_limit_bytes, bytes)],
    ["Disk", `${bytes(host.disk_free_bytes)} free of ${bytes(host.disk_bytes)}`],
    host.gpus.length && ["GPUs", [tagList(host.gpus), h("p.help", `${used.gpus} of ${resources.gpus} allocated`)]],
    ["Interpreters", tagList(Object.entries(host.interpreters).map((pair) => pair.join(" ").trim()))],
    host.declared.length && ["Declared", tagList(host.declared)],
    ["Isolation", [tagList(isolation), reason && h("p.help", reasonText(reason))]],
  ]);
}

/**
 * @param {import("../../core/page.js").Page} page
 * @param {import("../../api/resource.js").Resource<any>} container
 */
export function summary(page, container) {
  const stats = page.live(() => container.data?.assessment && path`/containers/${container.data.id}/stats`, { events: false });
  // The table has the engine's name, and unlike the engine's own path it does not fail after the engine was removed.
  const row = page.live(() => container.data?.engine && path`/tables/containers?q=${container.data.id}`, {
    every: 0,
    events: false,
  });
  return () => [
    container.data.assessment && usageCharts(container.data, stats.data?.samples ?? []),
    h(
      "div.grid",
      card({ title: "Details" }, details(container.data, row.data?.items[0]?.engine)),
      card({ title: "Capabilities" }, capabilities(container.data)),
    ),
  ];
}
