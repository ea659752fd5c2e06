// The followed output of one replica.

import { path, withQuery } from "../../../api/client.js";
import { h } from "../../../core/dom.js";
import { count, plural } from "../../../core/format.js";
import { icon } from "../../../ui/icons.js";
import { card, empty, notice } from "../../../ui/layout.js";
import { filterInput, filterSelect, toolbar } from "../../../ui/table.js";
import { commandLine, iconButton, reasonText } from "../../../ui/text.js";
import { saveFile } from "../../content/files.js";
import { streamBadge } from "../../content/stream-status.js";
import { chosenReplica, replicaSelect } from "../replicas.js";
import { Log, MAX_LINES } from "./log.js";
import { Pane } from "./pane.js";

/** @typedef {import("../../../core/page.js").Page} Page */

const INITIAL_LINES = 1000;
const LIMITS = `Starts with the last ${count(INITIAL_LINES)} lines, and keeps up to ${count(MAX_LINES)}. Scroll up to pause.`;
const PLACEMENTS = [
  ["", "Current placement"],
  ["true", "Previous placement"],
];

/**
 * @param {Page} page
 * @param {Pane} pane
 */
function searchControls(page, pane) {
  const onkeydown = (/** @type {KeyboardEvent} */ event) => event.key === "Enter" && pane.jump(event.shiftKey ? 1 : -1);
  const input = h("span.log-search", { onkeydown }, filterInput(page, "q", "Search the output"));
  if (!page.query.get("q")) return [input];
  const position = pane.current ? pane.matches.indexOf(pane.current) + 1 : 0;
  const total = plural(pane.matches.length, "line");
  const isFiltered = page.query.has("only");
  const toggle = { type: "button", "aria-pressed": isFiltered, onclick: () => page.setQuery({ only: isFiltered ? null : true }) };
  return [
    input,
    h("span.muted.num.nowrap", position ? `${count(position)} of ${total}` : total),
    iconButton("up", "Previous match", { disabled: !pane.matches.length, onclick: () => pane.jump(-1) }),
    iconButton("down", "Next match", { disabled: !pane.matches.length, onclick: () => pane.jump(1) }),
    h("button.chip.tone-info", toggle, "Only matches"),
  ];
}

/** @param {Pane} pane */
function pauseButton(pane) {
  if (!pane.paused) return iconButton("pause", "Pause output", { onclick: () => pane.pause() });
  const unseen = pane.log.total - pane.paused.total;
  const label = unseen ? `Follow (${count(unseen)} new)` : "Follow";
  return h("button.button.small", { type: "button", class: "primary", onclick: () => pane.resume() }, icon("down"), label);
}

/** @param {Log} log */
function placeholder({ state, error }) {
  if (error) return null;
  const text = state === "ended" ? "This replica has no stored output." : "Standard output and standard error appear here.";
  return empty({ icon: "terminal", title: state === "connecting" ? "Connecting…" : "No output yet", text });
}

/** @type {import("../types.js").Tab} */
export function outputTab(page, name) {
  /** @type {Pane | undefined} */
  let pane;
  /** @type {string | null | undefined} The replica's placement when the stream was last started. */
  let followed;
  return (agent) => {
    const [replica, previous] = [chosenReplica(page), page.query.has("previous")];
    const mode = previous ? "previous" : "follow";
    const source = withQuery(path`/agents/${name}/logs`, { replica, tail: INITIAL_LINES, [mode]: true });
    if (pane?.log.path !== source) {
      pane?.log.close();
      pane = new Pane(new Log(source));
      followed = undefined;
    }
    const { log } = pane;
    // The stream ends when the replica stops, and continues when the replica is placed again.
    const placement = agent.replicas.find(({ ordinal }) => ordinal === replica)?.placement ?? null;
    if (followed === undefined || (log.state === "ended" && !previous && placement && placement !== followed)) {
      followed = placement;
      log.follow(page.signal);
    }
    const { lines } = pane;
    const save = () =>
      saveFile(`${name}-${replica}.log`, lines.map(({ at, text }) => `${new Date(at).toISOString()} ${text}\n`).join(""));
    return card(
      { flush: true },
      toolbar(
        replicaSelect(page, agent),
        filterSelect(page, "previous", "Placement", PLACEMENTS),
        searchControls(page, pane),
        h(
          "span.row.at-end",
          log.state !== "ended" && pauseButton(pane),
          iconButton("download", "Download these lines", { disabled: !lines.length, onclick: save }),
        ),
      ),
      log.error && notice(log.state === "failed" ? "bad" : "warn", reasonText(log.error.message)),
      lines.length ? pane.view({ search: page.query.get("q") ?? "", onlyMatches: page.query.has("only") }) : placeholder(log),
      h(
        "div.pane-footer",
        h("span.row", streamBadge(log.state, Boolean(pane.paused)), h("span.help", LIMITS)),
        commandLine(["agent", "logs", name, "--replica", replica, `--${mode}`]),
      ),
    );
  };
}
