// Who sends to whom, over the last minutes.

import { withQuery } from "../../api/client.js";
import { can, covers } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { bytes, count, plural } from "../../core/format.js";
import { href } from "../../core/router.js";
import { card, empty, loaded, notice } from "../../ui/layout.js";
import { meter } from "../../ui/meter.js";
import { filterInput, filterSelect, table, toolbar } from "../../ui/table.js";
import { objectLink } from "../../ui/text.js";
import { flowDiagram, partyName, rate } from "./flow.js";

/** @typedef {import("./flow.js").Pair} Pair */
/** @typedef {{items: Pair[], pairs: number, unanswered: number[], other: {messages: number}, untracked: {messages: number}}} Traffic */

const MAX_LISTED = 100;
const MAX_DRAWN = 12;
const WINDOWS = [
  ["5", "Last 5 minutes"],
  ["1", "Last minute"],
  ["15", "Last 15 minutes"],
];

/** @param {import("./flow.js").Party} party */
function partyView(party) {
  if (party.kind === "agent" && party.name) return objectLink("agent", party.name);
  const isWatchable = party.kind === "topic" && can("operator") && covers(party.name ?? "");
  return isWatchable
    ? h("a.name", { href: href("/messages/topics", { topic: party.name }) }, partyName(party))
    : partyName(party);
}

/** @param {Pair[]} pairs Busiest first. */
function pairTable(pairs) {
  const share = (/** @type {Pair} */ row) =>
    meter({ value: row.messages, max: pairs[0].messages, label: "Relative to the busiest pair", text: "", tone: "info" });
  return table({
    label: "Traffic",
    rows: pairs,
    // Several pairs can have the same ends if their names are withheld.
    key: (row) => pairs.indexOf(row),
    columns: [
      { title: "From", cell: (row) => partyView(row.from) },
      { title: "To", cell: (row) => partyView(row.to) },
      { title: "Volume", wide: true, optional: true, cell: share },
      { title: "Rate", numeric: true, cell: (row) => rate(row.per_second) },
      { title: "Messages", numeric: true, optional: true, cell: (row) => count(row.messages) },
      { title: "Size", numeric: true, optional: true, cell: (row) => bytes(row.bytes) },
    ],
  });
}

/** @param {Traffic} traffic */
function omissions({ items, pairs, unanswered, other, untracked }) {
  const rest = `${plural(pairs - items.length, "quieter pair")} with ${plural(other.messages, "message")} not listed`;
  return [
    pairs > items.length && h("div.pager", h("span.muted", rest)),
    unanswered.length > 0 &&
      notice("warn", `Messages sent through manager ${unanswered.join(" and ")} are missing: no response.`),
    untracked.messages > 0 &&
      notice(
        "info",
        `${plural(untracked.messages, "message")} are not shown, because a manager tracks up to 1,000 pairs a minute.`,
      ),
  ];
}

/** @type {import("./index.js").Tab} */
export function trafficTab(page) {
  const query = () => ({ minutes: page.query.get("minutes"), search: page.query.get("q"), limit: MAX_LISTED });
  const traffic = page.live(() => withQuery("/hub/traffic", query()), { events: false });
  const diagram = flowDiagram();
  const none = () =>
    page.query.get("q")
      ? empty({ title: "Nothing matches" })
      : empty({
          icon: "message",
          title: "No messages in this period",
          text: "Messages between agents, and from operators, appear here within seconds.",
          command: ["hub", "send", "my-agent", "hello"],
        });
  const content = (/** @type {Traffic} */ data) => [
    data.items.length ? diagram(data.items.slice(0, MAX_DRAWN)) : none(),
    data.items.length > MAX_DRAWN && h("p.help.flow-note", `The picture has the ${MAX_DRAWN} busiest pairs.`),
    data.items.length > 0 && pairTable(data.items),
    omissions(data),
  ];
  return () =>
    card(
      { flush: true },
      toolbar(filterInput(page, "q", "Sender or receiver"), filterSelect(page, "minutes", "Period", WINDOWS)),
      loaded(traffic, content),
    );
}
