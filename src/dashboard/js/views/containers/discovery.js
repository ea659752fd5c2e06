// Candidates that wait for approval, network scans, and their findings.

import { path, withQuery } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, loaded, pageHeader } from "../../ui/layout.js";
import { progress } from "../../ui/meter.js";
import { pageOffset, pager, table } from "../../ui/table.js";
import { age, NONE, objectLink, reasonText } from "../../ui/text.js";
import { approve, SCAN } from "./actions.js";

const PAGE_SIZE = 20;

/** @param {any[]} rows */
function candidateTable(rows) {
  return table({
    label: "Candidates",
    rows,
    key: (row) => row.id,
    empty: empty({ icon: "container", title: "No candidates", text: "Runners that a scan finds wait here for your approval." }),
    columns: [
      { title: "Name", cell: (row) => objectLink("container", row.name) },
      { title: "Address", optional: true, cell: (row) => (row.address ? h("span.mono", row.address) : NONE) },
      { title: "Reason", wide: true, optional: true, cell: (row) => reasonText(row.reason) },
      { title: "Found", optional: true, cell: (row) => h("span.muted", age(row.since)) },
      { title: "", cell: (row) => actionButton(approve(row), { small: true }) },
    ],
  });
}

/**
 * @param {{id: string, state: string}} scan
 * @returns {import("../../ui/action.js").Action | false}
 */
function cancel({ id, state }) {
  if (state !== "waiting" && state !== "running") return false;
  return {
    label: "Cancel scan",
    description: "The scan stops at once. Its results so far are kept.",
    command: () => ["discovery", "cancel", id],
    request: () => ({ method: "DELETE", path: path`/discovery/scans/${id}` }),
    done: () => "Cancelled the scan",
  };
}

/** @param {any[]} rows */
function scanTable(rows) {
  return table({
    label: "Scans",
    rows,
    key: (row) => row.id,
    empty: empty({
      icon: "discovery",
      title: "No scans yet",
      text: "Scan a network to find runners that have not joined.",
      command: ["discovery", "scan", "10.1.0.0/24"],
    }),
    columns: [
      { title: "Networks", wide: true, cell: (row) => h("span.mono", `${row.cidrs.join(", ")} port ${row.ports.join(", ")}`) },
      {
        title: "State",
        cell: (row) => badge(row.state, { title: row.reason, ...(row.state === "running" && { tone: "busy" }) }),
      },
      { title: "Progress", optional: true, cell: (row) => progress({ value: row.done, max: row.total, label: "Scan progress" }) },
      { title: "With a token", numeric: true, optional: true, cell: (row) => count(row.proven) },
      { title: "Candidates", numeric: true, optional: true, cell: (row) => count(row.candidates) },
      { title: "Started", optional: true, cell: (row) => h("span.muted", age(row.asked_at), row.scheduled && ", scheduled") },
      { title: "", cell: (row) => actionButton(cancel(row), { small: true }) },
    ],
  });
}

/** @param {any} finding */
function findingRow({ address, kind, detail, advice, seen_at: seenAt }) {
  return h(
    "div",
    { key: address },
    h(
      "div.row",
      badge(kind, { tone: kind === "open_engine" ? "bad" : "warn" }),
      h("span.mono", address),
      h("span.muted", age(seenAt)),
    ),
    h("p", reasonText(`${detail}. `), h("span.muted", reasonText(advice))),
  );
}

/** @type {import("../../core/page.js").View} */
export default function discovery(page) {
  const scans = page.live(() => "/discovery", { every: 2000 });
  const candidates = page.live(() =>
    withQuery("/tables/containers", { state: "candidate", limit: PAGE_SIZE, offset: pageOffset(page, PAGE_SIZE) }),
  );
  return () => [
    pageHeader({
      title: "Discovery",
      subtitle: "Find containers on a network, and decide which ones may join.",
      actions: actionButton(SCAN, { primary: true }),
    }),
    card(
      { title: "Candidates", flush: true },
      loaded(candidates, ({ items, total }) => [candidateTable(items), pager(page, PAGE_SIZE, total)]),
    ),
    scans.data?.findings.length > 0 && card({ title: "Findings" }, scans.data.findings.map(findingRow)),
    card(
      { title: "Scans", flush: true },
      loaded(scans, (data) => scanTable(data.scans)),
    ),
  ];
}
