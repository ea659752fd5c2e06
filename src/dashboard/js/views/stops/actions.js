// Starting and resuming an emergency stop.

import { path } from "../../api/client.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { notice } from "../../ui/layout.js";
import { objectLink, reasonText } from "../../ui/text.js";
import { previewer } from "../content/preview.js";

/** @typedef {import("../../ui/form.js").Values} Values */
/**
 * @typedef {{id: string, selector: string, reason: string, by: string, at: number, agents: number, resumed_by: string | null,
 *   resumed_at: number | null}} Stop
 */

/** @param {Values} values */
function scopeOf({ scope, selector }) {
  return scope === "all" ? { all: true } : { selector: selector.trim() };
}

/**
 * The dry run for a form's scope, or null while the form has no selector.
 * @param {Values} values
 */
export function matchRequest(values) {
  const body = scopeOf(values);
  return body.selector === "" ? null : { method: "POST", path: "/emergency-stops?dry_run=true", body };
}

/**
 * @param {string[]} names The first of the agents.
 * @param {number} total
 */
export function agentNames(names, total) {
  const more = total - names.length;
  return h(
    "div.name-list",
    names.map((name) => objectLink("agent", name)),
    more > 0 && h("span.muted", `and ${count(more)} more`),
  );
}

/** @param {import("../content/preview.js").Preview} preview */
export function matchesView({ pending, data, error }) {
  const summary = () => [
    h("strong", data.matched === 1 ? "1 agent matches" : `${count(data.matched)} agents match`),
    data.matched > 0 && `. ${count(data.running)} would be paused, which stops ${plural(data.replicas, "replica")}.`,
  ];
  return h(
    "div.stack.preview",
    { role: "status", "aria-label": "Matches", class: pending && "pending" },
    error && notice("warn", reasonText(error.message)),
    data && [h("p", summary()), data.matched > 0 && agentNames(data.names, data.matched)],
    !data && !error && h("p.muted", "Checking…"),
  );
}

/**
 * @param {Values} values
 * @param {() => void} onDone
 * @returns {import("../../ui/action.js").Action}
 */
export function emergencyStop(values, onDone) {
  const [scope, reason, dryRun, preview] = [scopeOf(values), values.reason.trim(), matchRequest(values), previewer()];
  return {
    label: "Stop agents",
    danger: true,
    title: scope.all ? "Stop all agents" : `Stop the agents that match ${scope.selector}`,
    description: "Their processes are stopped, and cannot be started or restarted until the stop is resumed.",
    extra: () => dryRun && matchesView(preview(dryRun)),
    command: () => ["emergency", "stop", scope.all ? "--all" : option("--selector", scope.selector), option("--reason", reason)],
    request: () => ({ method: "POST", path: "/emergency-stops", body: { ...scope, reason } }),
    done({ paused }) {
      onDone();
      return `Pausing ${plural(paused, "agent")}`;
    },
  };
}

/**
 * @param {Stop} stop
 * @returns {import("../../ui/action.js").Action}
 */
export function resumeStop({ id, reason }) {
  return {
    label: "Resume",
    icon: "play",
    title: "Resume the emergency stop",
    description: `Resumes exactly the agents that “${reason}” paused, except those that another stop still covers.`,
    command: () => ["emergency", "resume", id],
    request: () => ({ method: "POST", path: path`/emergency-stops/${id}/resume` }),
    done: ({ resumed, still_covered: covered }) =>
      `Resumed ${plural(resumed, "agent")}${covered ? `; another stop still covers ${count(covered)}` : ""}`,
  };
}
