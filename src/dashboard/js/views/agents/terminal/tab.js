// Runs a command alongside a replica, in a terminal. Nothing runs until the user connects, because each command is audited.

import { path, withQuery } from "../../../api/client.js";
import { h } from "../../../core/dom.js";
import { badge } from "../../../ui/badge.js";
import { icon } from "../../../ui/icons.js";
import { card, empty, notice } from "../../../ui/layout.js";
import { commandLine, reasonText } from "../../../ui/text.js";
import { chosenReplica, replicaSelect } from "../replicas.js";
import { TerminalSession } from "./session.js";

const HELP_ID = "terminal-help";
const BUTTON_ID = "terminal-connect";

/**
 * Returns the arguments for a typed command. Anything but plain words is left to a shell.
 * @param {string} text
 */
function argumentsOf(text) {
  const command = text.trim() || "sh";
  return /^[\w./:,@+ -]+$/.test(command) ? command.split(/ +/) : ["sh", "-c", command];
}

/** @param {TerminalSession} session */
function status({ state, outcome }) {
  if (state !== "closed") return state === "open" ? badge("connected") : badge("connecting", { tone: "busy" });
  if (outcome?.exit === undefined) return badge("disconnected");
  return badge("exited", { label: `Exited with ${outcome.exit}`, tone: outcome.exit ? "warn" : "idle" });
}

/** @param {import("../types.js").Replica} [replica] */
function hasProcess(replica) {
  return replica?.state === "running" || replica?.state === "starting";
}

/** @param {import("../types.js").Replica} [replica] */
function placeholder(replica) {
  if (!hasProcess(replica))
    return empty({ icon: "terminal", title: "This replica has no process", text: reasonText(replica?.reason ?? "") });
  const text =
    "The command runs as the replica's user and in its environment. It is recorded in the audit log, and ends when you leave this tab.";
  return empty({ icon: "terminal", title: "Connect to open a terminal", text });
}

function help() {
  const keys = (/** @type {string} */ text) => h("kbd", text);
  return h(
    "span.help",
    { id: HELP_ID },
    keys("Shift+Esc"),
    " leaves the terminal. ",
    keys("Ctrl+Shift+V"),
    " pastes. ",
    keys("Shift+PageUp"),
    " scrolls.",
  );
}

/** @type {import("../types.js").Tab} */
export function terminalTab(page, name) {
  let command = "sh";
  /** @type {TerminalSession | undefined} */
  let session;
  const isActive = () => session !== undefined && session.state !== "closed";
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isActive()) return session?.close();
    session = new TerminalSession({
      path: withQuery(path`/agents/${name}/exec`, { replica: chosenReplica(page) }),
      command: argumentsOf(command),
      signal: page.signal,
      onLeave: () => document.getElementById(BUTTON_ID)?.focus(),
    });
  };
  const oninput = (/** @type {any} */ event) => {
    command = event.target.value;
  };
  return (agent) => {
    const ordinal = chosenReplica(page);
    const replica = agent.replicas.find((one) => one.ordinal === ordinal);
    const input = h("input.input.mono", {
      "aria-label": "Command",
      value: command,
      oninput,
      spellcheck: "false",
      autocomplete: "off",
    });
    const button = {
      id: BUTTON_ID,
      type: "submit",
      class: !isActive() && "primary",
      disabled: !isActive() && !hasProcess(replica),
    };
    return card(
      { flush: true },
      h(
        "form.toolbar",
        { onsubmit },
        h("fieldset.row", { disabled: isActive() }, replicaSelect(page, agent), input),
        h("button.button", button, icon(isActive() ? "close" : "terminal"), isActive() ? "Disconnect" : "Connect"),
        h("span.spacer"),
        h("span", { role: "status" }, session && status(session)),
      ),
      session?.outcome?.error && notice("bad", reasonText(session.outcome.error)),
      session ? session.view(HELP_ID) : placeholder(replica),
      h("div.pane-footer", help(), commandLine(["agent", "exec", "-it", name, "--replica", ordinal, "--", argumentsOf(command)])),
    );
  };
}
