// Messages that could not be delivered.

import { path, withQuery } from "../../api/client.js";
import { isScoped } from "../../api/session.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { count, dateTime, plural } from "../../core/format.js";
import { hrefWith } from "../../core/router.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, loaded, notice } from "../../ui/layout.js";
import { toolbar } from "../../ui/table.js";
import { age, iconButton, reasonText } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { getExact } from "../content/json.js";
import { exactFilter, nothingMatches } from "../history/filters.js";
import { inNamespace, namespaceFilter } from "../namespaces/filter.js";
import { addressView, messageView, payloadSummary } from "./message.js";

/** @typedef {import("../../core/page.js").Page} Page */
/**
 * @typedef {{number: number, mailbox: string, reason: string, detail: string, died_at: number, attempts: number,
 *   payload_lost?: boolean, message: import("./message.js").Message}} DeadLetter
 */

const VERBS = {
  resend: {
    label: "Resend",
    icon: "send",
    past: "Resent",
    description: "Each message returns to its mailbox, with new attempts and a new time to live.",
  },
  purge: { label: "Purge", icon: "trash", past: "Purged", danger: true, description: "Each message is deleted permanently." },
};

/**
 * Resends or purges one dead letter, or all that the page's filter selects.
 * @param {Page} page
 * @param {keyof typeof VERBS} verb
 * @param {number} [number]
 * @returns {import("../../ui/action.js").Action}
 */
function change(page, verb, number) {
  const { past, label, ...text } = VERBS[verb];
  const name = page.query.get("name") || undefined;
  const scope = isScoped() ? "in your namespaces" : "in the cluster";
  const isAll = number === undefined;
  return {
    ...text,
    label: isAll ? `${label} all` : label,
    title: isAll ? `${label} all dead letters ${name ? `of ${name}` : scope}` : `${label} dead letter ${number}`,
    command: () => ["hub", "dead-letters", verb, isAll ? ["--all", option("--name", name)] : number],
    request: () => ({
      method: "POST",
      path: `/hub/dead-letters/${verb}`,
      body: isAll ? { all: true, name } : { numbers: [number] },
    }),
    done(result) {
      page.setQuery({ number: null });
      return `${past} ${plural(result.count, "dead letter")}`;
    },
  };
}

/** @param {DeadLetter} letter */
function reasonBadge({ reason }) {
  return badge(reason, { tone: "warn", label: reason === "attempts" ? "Out of attempts" : undefined });
}

/**
 * @param {Page} page
 * @param {DeadLetter} letter
 */
function details(page, letter) {
  const { number, mailbox, detail, attempts, died_at: diedAt, payload_lost: isLost, message } = letter;
  const facts = [
    ["Reason", reasonBadge(letter)],
    detail ? ["Last error", reasonText(detail)] : null,
    ["Mailbox", addressView(mailbox)],
    ["Failed attempts", count(attempts)],
    ["Given up", dateTime(diedAt)],
  ];
  return [
    messageView(message, { facts, payload: isLost ? notice("warn", "No manager has the payload.") : undefined }),
    h("div.row", actionButton(change(page, "resend", number)), actionButton(change(page, "purge", number))),
  ];
}

/**
 * @param {Page} page
 * @returns {import("../../ui/table.js").Table<DeadLetter>["columns"]}
 */
function columns(page) {
  const chosen = page.query.get("number");
  const link = (/** @type {DeadLetter} */ { number }) =>
    h(
      "a",
      { href: hrefWith({ number }), "aria-current": String(number) === chosen, "aria-label": `Dead letter ${number}` },
      number,
    );
  const menu = (/** @type {DeadLetter} */ { number }) =>
    actionMenu(`Actions for dead letter ${number}`, [change(page, "resend", number), change(page, "purge", number)]);
  return [
    { title: "Number", cell: link },
    {
      title: "Mailbox",
      cell: ({ mailbox, message }) => h("span.address", addressView(message.to.includes("@") ? message.to : mailbox)),
    },
    !chosen && { title: "From", optional: true, cell: (row) => addressView(row.message.from) },
    { title: "Reason", cell: reasonBadge },
    !chosen && {
      title: "Payload",
      wide: true,
      optional: true,
      cell: (row) => (row.payload_lost ? "Lost" : payloadSummary(row.message)),
    },
    { title: "Age", optional: true, cell: (row) => age(row.died_at) },
    !chosen && { title: "", cell: menu },
  ];
}

/** @type {import("./index.js").Tab} */
export function deadLettersTab(page) {
  const list = cursorTable(page, {
    path: () => inNamespace(page, withQuery("/hub/dead-letters", { name: page.query.get("name") })),
    read: getExact,
  });
  const chosen = () => page.query.get("number");
  // A dead letter never changes, and its payload may have 8 MiB.
  const letter = page.live(() => (chosen() ? path`/hub/dead-letters/${chosen() ?? ""}` : null), {
    read: getExact,
    every: 0,
    events: false,
  });
  const none = empty({
    icon: "ok",
    title: "No dead letters",
    text: "A message that expires, is rejected or uses up its attempts is kept here, so that you can resend it.",
  });
  return (stats) => {
    const [name, namespace] = [page.query.get("name"), page.query.get("namespace")];
    const isFiltered = Boolean(name || namespace);
    // These actions select by name only, so they would also change the letters that the namespace filter hides.
    const bulk = Boolean(stats?.dead_letters) &&
      !namespace && [actionButton(change(page, "resend")), actionButton(change(page, "purge"))];
    const close = iconButton("close", "Close details", { onclick: () => page.setQuery({ number: null }) });
    return h(
      "div",
      { class: chosen() && "halves details-first" },
      card(
        { flush: true },
        toolbar(exactFilter(page, "name", "Agent or inbox name", "search"), namespaceFilter(page), h("span.spacer"), bulk),
        list({
          label: "Dead letters",
          columns: columns(page),
          key: (row) => row.number,
          empty: isFiltered ? nothingMatches("/messages/dead-letters") : none,
        }),
      ),
      chosen() &&
        h(
          "div.sticky",
          card(
            { title: `Dead letter ${chosen()}`, actions: close },
            loaded(letter, (current) => !letter.loading && details(page, current)),
          ),
        ),
    );
  };
}
