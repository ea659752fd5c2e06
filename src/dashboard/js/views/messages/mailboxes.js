// The backlog of each mailbox.

import { can } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { bytes, count, duration, plural } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionMenu } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { empty, stat } from "../../ui/layout.js";
import { pagedTable } from "../../ui/table.js";
import { NONE } from "../../ui/text.js";
import { namespaceFilter } from "../namespaces/filter.js";
import { addressView } from "./message.js";

/**
 * @typedef {{address: string, state: string, waiting: number, in_flight: number, bytes: number, dead_letters: number,
 *   oldest_age_seconds: number | null, subscriptions: string[]}} Mailbox
 */

/**
 * @param {Mailbox} mailbox
 * @returns {import("../../ui/action.js").Action}
 */
function purge({ address, waiting }) {
  const replicas = /[/:]/.test(address) ? "" : ", and those in the mailboxes of its replicas";
  return {
    label: "Purge",
    icon: "trash",
    danger: true,
    title: `Purge ${address}`,
    description: `Drops all waiting messages (now ${count(waiting)})${replicas}. They do not become dead letters, and cannot be resent.`,
    command: () => ["hub", "mailbox", "purge", address],
    request: () => ({ method: "POST", path: "/hub/mailboxes/purge", body: { address } }),
    done: (result) => `Dropped ${plural(result.count, "message")}`,
  };
}

/** @param {Mailbox} mailbox */
function deadLetters({ address, dead_letters: number }) {
  const name = address.replace(/^inbox:|\/\d+$/, "");
  return number && can("operator") ? h("a", { href: href("/messages/dead-letters", { name }) }, count(number)) : count(number);
}

/** @type {import("../../ui/table.js").Column<Mailbox>[]} */
const COLUMNS = [
  { title: "Mailbox", sort: "name", cell: (row) => addressView(row.address) },
  { title: "State", sort: "state", optional: true, cell: (row) => badge(row.state) },
  {
    title: "Subscriptions",
    wide: true,
    optional: true,
    cell: (row) => (row.subscriptions.length ? h("code", row.subscriptions.join(", ")) : NONE),
  },
  { title: "Waiting", sort: "waiting", numeric: true, cell: (row) => count(row.waiting) },
  { title: "In flight", numeric: true, optional: true, cell: (row) => count(row.in_flight) },
  {
    title: "Oldest",
    sort: "age",
    numeric: true,
    cell: ({ oldest_age_seconds: age }) => (age === null ? NONE : age ? duration(age * 1000) : "0s"),
  },
  { title: "Size", sort: "bytes", numeric: true, optional: true, cell: (row) => bytes(row.bytes) },
  { title: "Dead letters", sort: "dead_letters", numeric: true, optional: true, cell: deadLetters },
  { title: "", cell: (row) => actionMenu(`Actions for ${row.address}`, [purge(row)]) },
];

/** @param {import("./index.js").Stats} stats */
function figures({ waiting, dead_letters: dead, bytes: used, max_bytes: limit, counts }) {
  const deadHref = can("operator") ? href("/messages/dead-letters") : undefined;
  return h(
    "div.stats",
    stat({ label: "Waiting", value: count(waiting), hint: "Not yet acknowledged" }),
    stat({ label: "Acknowledged", value: count(counts.acknowledged), hint: `of ${count(counts.accepted)} accepted` }),
    stat({ label: "Dead letters", value: count(dead), hint: "Could not be delivered", href: deadHref }),
    stat({ label: "Stored", value: bytes(used), hint: `of ${bytes(limit)}` }),
  );
}

/** @type {import("./index.js").Tab} */
export function mailboxesTab(page) {
  const list = pagedTable(page, {
    path: "/tables/mailboxes",
    label: "Mailboxes",
    columns: COLUMNS,
    key: (row) => row.address,
    placeholder: "Filter by address",
    filters: () => namespaceFilter(page),
    sort: "state",
    every: 2000,
    empty: empty({
      icon: "inbox",
      title: "No mailboxes yet",
      text: "An agent gets a mailbox with its first message or subscription.",
      command: ["hub", "send", "my-agent", "hello"],
    }),
  });
  return (stats) => [stats && figures(stats), list.render()];
}
