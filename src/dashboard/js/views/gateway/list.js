// The exposed agents, with their URLs and recent calls.

import { path } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { card, empty, notice, pageHeader } from "../../ui/layout.js";
import { reasonText } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { inNamespace, namespaceToolbar } from "../namespaces/filter.js";
import { createCallerToken } from "../settings/token-actions.js";
import { accessText, latencyText, protocolText, urlText } from "./cells.js";

/** @type {import("../../ui/table.js").Column<import("./types.js").ExposedAgent>[]} */
const COLUMNS = [
  { title: "Agent", cell: (row) => h("a.name", { href: href(path`/agents/${row.name}/gateway`) }, row.name) },
  { title: "Protocol", optional: true, cell: protocolText },
  { title: "Access", optional: true, cell: accessText },
  { title: "URL", wide: true, optional: true, cell: (row) => (row.problem ? reasonText(row.problem) : urlText(row, row.url)) },
  { title: "Calls", numeric: true, cell: (row) => count(row.calls.count) },
  { title: "Errors", numeric: true, cell: (row) => count(row.calls.errors) },
  { title: "Refused", numeric: true, optional: true, cell: (row) => count(row.calls.refused_signatures) },
  { title: "Median", numeric: true, optional: true, cell: (row) => latencyText(row.calls.p50_micros) },
  { title: "p99", numeric: true, optional: true, cell: (row) => latencyText(row.calls.p99_micros) },
];

/** @type {import("../../core/page.js").View} */
export default function gatewayView(page) {
  const gateway = page.live(() => "/gateway", { events: false });
  const agents = cursorTable(page, { path: () => inNamespace(page, "/gateway/agents") });
  const none = empty({
    icon: "gateway",
    title: "No exposed agents",
    text: "An exposed agent has a URL for browsers, webhooks, and MCP and A2A clients.",
    command: ["deploy", "--expose", "http"],
  });
  return () => [
    pageHeader({
      title: "Gateway",
      subtitle: "The agents that outside callers can reach, and their calls in the last 15 minutes.",
      actions: actionButton(createCallerToken),
    }),
    gateway.data?.listeners.length === 0 &&
      notice("warn", reasonText("No manager has a gateway. Set `gateway.listen` in their configuration.")),
    card(
      { flush: true },
      namespaceToolbar(page),
      agents({ label: "Exposed agents", columns: COLUMNS, key: (row) => row.name, empty: none }),
    ),
  ];
}
