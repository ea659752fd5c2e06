// The hub: mailboxes, traffic, topics, dead letters and sending.

import { count } from "../../core/format.js";
import { pageHeader, tabs } from "../../ui/layout.js";
import { chooseTab } from "../content/tabs.js";
import { deadLettersTab } from "./dead-letters.js";
import { mailboxesTab } from "./mailboxes.js";
import { sendTab } from "./send.js";
import { topicsTab } from "./topics.js";
import { trafficTab } from "./traffic.js";

/** @typedef {{waiting: number, dead_letters: number, bytes: number, max_bytes: number, counts: Record<string, number>}} Stats */
/** @typedef {(page: import("../../core/page.js").Page) => (stats?: Stats) => import("../../core/dom.js").Child} Tab */

/** @type {import("../content/tabs.js").TabEntry<Tab>[]} */
const TABS = [
  { id: "", label: "Mailboxes", open: mailboxesTab },
  { id: "traffic", label: "Traffic", open: trafficTab },
  { id: "topics", label: "Topics", open: topicsTab },
  { id: "dead-letters", label: "Dead letters", open: deadLettersTab, role: "operator" },
  { id: "send", label: "Send", open: sendTab, role: "operator" },
];

/** @type {import("../../core/page.js").View} */
export default function messagesView(page) {
  const stats = page.live(() => "/hub/stats", { every: 2000 });
  const { links, open } = chooseTab(TABS, "/messages", page.params.tab);
  const content = open(page);
  return () => {
    const dead = stats.data?.dead_letters;
    const counted = links.map((link) => (link.label === "Dead letters" && dead ? { ...link, count: count(dead) } : link));
    return [pageHeader({ title: "Messages" }), tabs("Messages", counted), content(stats.data)];
  };
}
