// The keys of a keyed agent, with the state, the timers and the waiting messages of one.

import { path, withQuery } from "../../api/client.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { bytes, count } from "../../core/format.js";
import { hrefWith } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, keyValues, loaded, notice } from "../../ui/layout.js";
import { filterInput, toolbar } from "../../ui/table.js";
import { age, iconButton } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { diffView } from "../content/diff-view.js";
import { contentArguments, downloadButton } from "../content/files.js";
import { getExact, parseInput, pretty } from "../content/json.js";
import { valueView } from "../content/value.js";
import { addressView, payloadSummary } from "../messages/message.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {{key: string, bytes: number, updated_at: number, timers: number, waiting: number, lost: boolean}} Key */
/**
 * @typedef {object} State
 * @property {string} path Its path in the API.
 * @property {string} text The state as indented JSON.
 * @property {string} address
 * @property {number} version
 * @property {number} updated_at
 * @property {boolean} lost
 * @property {number} waiting
 * @property {number} dead_letters
 * @property {{name: string, due: number | null}[]} timers
 * @property {import("../messages/message.js").Message[]} messages
 */

const MAX_TIMERS = 20;

/**
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<State>}
 */
async function readState(path, signal) {
  const { state, ...details } = await getExact(path, signal);
  return { ...details, path, text: pretty(state) };
}

/**
 * @param {State} state
 * @returns {Action}
 */
function edit({ path, address, version, text: stored }) {
  return {
    label: "Edit state",
    icon: "edit",
    title: `Edit the state of ${address}`,
    submit: "Save",
    wide: true,
    description: "A handler that is running with the old state has its commit rejected, and gets its message again.",
    fields: [{ name: "text", label: "State", type: "textarea", rows: 12, value: stored, required: true }],
    extra: ({ text }) => text !== stored && diffView(stored, text),
    command: ({ text }) => [
      "key",
      "put",
      address,
      contentArguments({ text }, (json) => option("--value", json)),
      "--if-version",
      version,
    ],
    request: ({ text }) => ({ method: "PUT", path, body: { state: parseInput(text) }, version }),
    done: () => `Saved the state of ${address}`,
  };
}

/**
 * @param {State} state
 * @param {() => void} onDone
 * @returns {Action}
 */
function remove({ path, address }, onDone) {
  return {
    label: "Delete key",
    icon: "trash",
    danger: true,
    title: `Delete ${address}`,
    description:
      "Deletes the state and the timers permanently. Waiting messages stay, and the next message creates the key again.",
    command: () => ["key", "rm", address],
    request: () => ({ method: "DELETE", path }),
    done() {
      onDone();
      return `Deleted ${address}`;
    },
  };
}

/**
 * @param {State} state
 * @param {() => void} close
 */
function details(state, close) {
  const { text, version, lost, timers, messages, waiting } = state;
  const timerList = timers.slice(0, MAX_TIMERS).map(({ name, due }) => h("div", h("code", name), " ", age(due)));
  const messageList = messages.map((message) => h("div", addressView(message.from), " ", payloadSummary(message)));
  const more = (/** @type {number} */ number) => number > 0 && h("div.muted", `and ${count(number)} more`);
  return [
    lost
      ? notice("warn", "No manager has this state any more. Replace it, or delete the key.")
      : valueView("State", text, { json: true }),
    h(
      "div.row",
      actionButton(edit(state), { small: true }),
      !lost && downloadButton("Download", "state.json", () => text),
      actionButton(remove(state, close), { small: true }),
    ),
    keyValues([
      ["Version", version],
      ["Updated", age(state.updated_at)],
      ["Timers", timers.length ? [timerList, more(timers.length - MAX_TIMERS)] : "None"],
      ["Waiting", waiting ? [messageList, more(waiting - messages.length)] : "No messages"],
      state.dead_letters && ["Dead letters", count(state.dead_letters)],
    ]),
  ];
}

/**
 * @param {string | null} chosen
 * @returns {import("../../ui/table.js").Table<Key>["columns"]}
 */
function columns(chosen) {
  const link = (/** @type {Key} */ { key }) => h("a.name", { href: hrefWith({ key }), "aria-current": key === chosen }, key);
  return [
    { title: "Key", wide: true, cell: link },
    { title: "State", numeric: true, cell: (row) => (row.lost ? badge("lost") : bytes(row.bytes)) },
    !chosen && { title: "Timers", numeric: true, optional: true, cell: (row) => count(row.timers) },
    { title: "Waiting", numeric: true, cell: (row) => count(row.waiting) },
    { title: "Updated", optional: true, cell: (row) => age(row.updated_at) },
  ];
}

/** @type {import("./types.js").Tab} */
export function keysTab(page, name) {
  const [prefix, chosen] = [() => page.query.get("prefix"), () => page.query.get("key")];
  const list = cursorTable(page, { path: () => withQuery(path`/agents/${name}/keys`, { prefix: prefix() }) });
  const state = page.live(() => (chosen() ? withQuery(path`/agents/${name}/state`, { key: chosen() }) : null), {
    read: readState,
  });
  const close = () => page.setQuery({ key: null });
  const none = empty({
    icon: "token",
    title: "No keys yet",
    text: "A key of a keyed agent exists from its first message.",
    command: ["hub", "send", `${name}@alice`, "hello"],
  });
  return () => {
    const key = chosen();
    const table = list({
      label: "Keys",
      columns: columns(key),
      key: (row) => row.key,
      empty: prefix() ? empty({ title: "Nothing matches" }) : none,
    });
    const actions = iconButton("close", "Close details", { onclick: close });
    return h(
      "div",
      { class: key && "halves details-first" },
      card({ flush: true }, toolbar(filterInput(page, "prefix", "Keys that start with")), table),
      key &&
        h(
          "div.sticky",
          card(
            { title: h("span.wrap", `${name}@${key}`), actions },
            loaded(state, (current) => !state.loading && details(current, close)),
          ),
        ),
    );
  };
}
