// The subscribed topics, and a live view of the messages on one.

import { can, covers } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { clock, count, plural } from "../../core/format.js";
import { hrefWith } from "../../core/router.js";
import { dialogHeader, openDialog } from "../../ui/dialog.js";
import { icon } from "../../ui/icons.js";
import { card, empty, notice } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { commandLine, reasonText } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { streamBadge } from "../content/stream-status.js";
import { inNamespace, namespaceToolbar } from "../namespaces/filter.js";
import { addressView, messageView, payloadSummary } from "./message.js";
import { MAX_MESSAGES, messageOf, TopicWatch } from "./watch.js";

/** @typedef {import("./watch.js").Entry} Entry */
/** @typedef {{pattern: string, count: number, subscribers: string[]}} Topic */

const MAX_SUBSCRIBERS = 10;

/** @param {Entry} entry */
function showButton(entry) {
  const content = () => h("div", dialogHeader("Message"), h("div.dialog-body", messageView(messageOf(entry))));
  const onclick = () => openDialog({ label: "Message", class: "wide", light: true, content });
  return h("button.button.small", { type: "button", onclick }, "View");
}

/** @type {import("../../ui/table.js").Column<Entry>[]} */
const MESSAGE_COLUMNS = [
  { title: "Time", cell: (row) => h("time", clock(messageOf(row).at)) },
  { title: "From", optional: true, cell: (row) => addressView(messageOf(row).from) },
  { title: "Topic", optional: true, cell: (row) => messageOf(row).to.replace(/^topic:/, "") },
  { title: "Payload", wide: true, cell: (row) => payloadSummary(messageOf(row)) },
  { title: "", cell: showButton },
];

/**
 * @param {TopicWatch} watch
 * @param {Entry[]} entries
 */
function feed(watch, entries) {
  const waiting = empty({
    icon: "message",
    title: "Waiting for messages",
    text: "Only messages that are sent from now on appear here.",
  });
  const rows = table({
    label: "Messages",
    rows: entries.toReversed(),
    key: (row) => row.id,
    columns: MESSAGE_COLUMNS,
    empty: waiting,
  });
  if (watch.error && watch.state === "failed") return notice("bad", reasonText(watch.error.message));
  return [
    watch.connections > 1 && notice("warn", "The watch was interrupted, and missed any messages that were sent in the meantime."),
    h("div.feed", rows),
    h(
      "div.pane-footer",
      h(
        "span.help",
        `${plural(watch.total, "message")} seen; the last ${MAX_MESSAGES} are kept. Watching takes nothing from a mailbox.`,
      ),
      commandLine(["hub", "subscribe", watch.topic]),
    ),
  ];
}

/** @param {import("../../core/page.js").Page} page */
function watchCard(page) {
  /** @type {TopicWatch | null} */
  let watch = null;
  /** @type {Entry[] | null} The messages that stay on screen while paused. */
  let paused = null;
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    page.setQuery({ topic: event.target.elements.topic.value.trim().replace(/^topic:/, "") }, { push: true });
  };
  const togglePause = () => {
    paused = paused ? null : [...(watch?.entries ?? [])];
  };
  const idle = empty({
    icon: "message",
    title: "Watch a topic",
    text: reasonText("In a pattern, `*` matches one token and `>` the rest."),
  });
  return () => {
    const topic = page.query.get("topic") ?? "";
    if (topic !== (watch?.topic ?? "")) {
      watch?.close();
      watch = topic ? new TopicWatch(topic, page.signal) : null;
      paused = null;
    }
    const pattern = {
      name: "topic",
      "aria-label": "Topic pattern",
      placeholder: "shop.>",
      value: topic,
      spellcheck: "false",
      autocomplete: "off",
    };
    return card(
      { flush: true },
      h(
        "form.toolbar",
        { onsubmit },
        h("input.input.mono", pattern),
        h("button.button", { type: "submit", class: !watch && "primary" }, "Watch"),
        h("span.spacer"),
        watch && streamBadge(watch.state, Boolean(paused)),
        watch &&
          h(
            "button.button.small",
            { type: "button", onclick: togglePause },
            icon(paused ? "play" : "pause"),
            paused ? "Follow" : "Pause",
          ),
      ),
      watch ? feed(watch, paused ?? watch.entries) : idle,
    );
  };
}

/** @param {Topic} topic */
function subscribers({ count: total, subscribers }) {
  const names = subscribers.slice(0, MAX_SUBSCRIBERS).map((address, index) => [index > 0 && ", ", addressView(address)]);
  return [names, total > MAX_SUBSCRIBERS && ` and ${count(total - MAX_SUBSCRIBERS)} more`];
}

/** @type {import("../../ui/table.js").Column<Topic>[]} */
const TOPIC_COLUMNS = [
  {
    title: "Pattern",
    cell: ({ pattern }) =>
      can("operator") && covers(pattern) ? h("a.name.mono", { href: hrefWith({ topic: pattern }) }, pattern) : h("code", pattern),
  },
  { title: "Subscribers", wide: true, cell: subscribers },
];

/** @type {import("./index.js").Tab} */
export function topicsTab(page) {
  const live = watchCard(page);
  const list = cursorTable(page, { path: () => inNamespace(page, "/hub/topics") });
  const none = empty({
    icon: "inbox",
    title: "No subscriptions yet",
    text: "An agent receives the topics that its spec subscribes to.",
    command: ["agent", "update", "my-agent", "--subscribe", "shop.>"],
  });
  return () => [
    can("operator") && live(),
    card(
      { title: "Subscriptions", flush: true },
      namespaceToolbar(page),
      list({ label: "Subscriptions", columns: TOPIC_COLUMNS, key: (row) => row.pattern, empty: none }),
    ),
  ];
}
