// The problems that need an operator, worst first, each with its reason and a link.

import { connectionState } from "../../api/connection.js";
import { Resource } from "../../api/resource.js";
import { can, isScoped } from "../../api/session.js";
import { cluster } from "../../app/cluster.js";
import { h } from "../../core/dom.js";
import { count, words } from "../../core/format.js";
import { href, objectHref } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, notice } from "../../ui/layout.js";
import { age, reasonText } from "../../ui/text.js";

/**
 * @typedef {object} Problem
 * @property {string} severity
 * @property {string} problem
 * @property {string} kind
 * @property {string | null} name
 * @property {string} reason
 * @property {number | null} [since]
 */
/** @typedef {{total: number, problems: Record<string, number>, items: Problem[]}} Attention */

/** @type {Record<string, import("../../ui/badge.js").Tone>} */
const TONES = { critical: "bad", warning: "warn", info: "busy" };

/** The kinds of objects that have a view of their own. */
const OWN_VIEW = ["agent", "container", "engine", "pool"];

/** The rows that are shown until the list is expanded. */
const FOLDED_ROWS = 6;

/** Health checks that the summary and the managers' status already cover. */
const COVERED_CHECKS = new Set([
  "services",
  "schedules",
  "dead_letters",
  "pools",
  "disks",
  "quorum",
  "managers",
  "engines",
  "containers",
  "breaker",
  "saves",
  "https",
  "backups",
]);

/** Health checks whose warnings are listed too. */
const SHOWN_WARNINGS = new Set(["telemetry"]);

/** @type {Record<string, string>} The list of all objects with a problem. */
const LISTS = {
  container_lost: "/containers?state=lost",
  container_suspect: "/containers?state=suspect",
  awaiting_approval: "/discovery",
  awaiting_runner: "/containers?state=candidate",
  agent_crash_loop: "/agents?state=crash_loop",
  agent_failed: "/agents?state=failed",
  agent_unschedulable: "/agents?state=unschedulable",
  certificate_failed: "/gateway",
  certificate_renewal_failed: "/gateway",
  dead_letters: "/messages/dead-letters",
  backup_failing: "/",
  emergency_stop: "/stops",
  hub_full: "/messages",
  mailbox_full: "/messages?state=full",
  mailbox_near_limit: "/messages",
  cluster_near_limit: "/agents",
};

/** @type {import("../../ui/action.js").Action} */
const LIFT_BREAKER = {
  label: "Lift",
  title: "Lift the circuit breaker",
  danger: true,
  description: "Confirm that the unresponsive containers are down. They are marked as lost, and their agents are rescheduled.",
  command: () => ["cluster", "breaker", "lift"],
  request: () => ({ method: "POST", path: "/cluster/breaker/lift" }),
  done: () => "Lifted the circuit breaker",
};

/** @param {Problem} item */
function listOf({ problem, kind }) {
  if (problem === "dead_letters" && !can("operator")) return href("/messages");
  if (problem === "emergency_stop" && isScoped()) return href("/agents", { state: "paused" });
  if (problem in LISTS) return href(LISTS[problem]);
  if (kind === "manager") return href("/topology");
  if (kind === "breaker") return href("/containers", { state: "suspect" });
  return href(OWN_VIEW.includes(kind) ? `/${kind}s` : "/events");
}

/**
 * @param {Problem} item
 * @param {number} unlisted The number of further objects with this problem.
 * @param {number} nth Tells apart the rows of one object, which can be near several limits.
 */
function row(item, unlisted, nth) {
  const { severity, problem, kind, name, reason, since } = item;
  const url = name && OWN_VIEW.includes(kind) ? objectHref(kind, name) : listOf(item);
  return h(
    "li",
    { key: `${problem} ${name} ${nth}` },
    badge(problem, { tone: TONES[severity] ?? "idle", title: words(severity) }),
    h("a.name", { href: url }, name ?? words(kind)),
    h("p", { title: reason }, reasonText(reason)),
    h(
      "span.row.muted",
      unlisted > 0 && h("a", { href: listOf(item) }, `${count(unlisted)} more`),
      problem === "breaker_open" && actionButton(LIFT_BREAKER, { small: true }),
      since ? age(since) : null,
    ),
  );
}

/**
 * @param {{name: string, healthy: boolean, warning?: boolean, detail: string}[]} checks
 * @returns {Problem[]}
 */
function managerProblems(checks) {
  const down = (cluster.status?.data?.managers ?? []).filter((manager) => !manager.healthy);
  const failed = checks.filter(({ name, healthy, warning }) =>
    warning ? SHOWN_WARNINGS.has(name) : !healthy && !COVERED_CHECKS.has(name),
  );
  return [
    ...down.map(({ id, reason }) => ({
      severity: "critical",
      problem: "manager_unhealthy",
      kind: "manager",
      name: `manager ${id}`,
      reason: reason ?? "",
    })),
    ...failed.map(({ name, detail }) => ({ severity: "warning", problem: name, kind: "cluster", name: null, reason: detail })),
  ];
}

/** @param {import("../../core/page.js").Page} page */
export function attention(page) {
  // The checks take seconds without a quorum, so the page does not wait for them.
  const health = new Resource(() => (isScoped() ? null : "/cluster/health"), page.signal, { every: 30_000, events: false });
  health.sync();
  return (/** @type {Attention} */ { total, problems, items }) => {
    const ofManagers = isScoped() ? [] : managerProblems(health.data?.checks ?? []);
    const rank = (/** @type {Problem} */ item) => Object.keys(TONES).indexOf(item.severity);
    const all = [...ofManagers, ...items].sort((a, b) => rank(a) - rank(b));
    if (!all.length) return connectionState() === "live" && notice("ok", "Nothing needs attention.");
    const isExpanded = page.query.has("problems");
    const shown = isExpanded ? all : all.slice(0, FOLDED_ROWS);
    const rows = shown.map((item) => {
      const same = shown.filter((other) => other.problem === item.problem);
      const nth = same.filter((other) => other.name === item.name).indexOf(item);
      return row(item, same.at(-1) === item ? (problems[item.problem] ?? 0) - same.length : 0, nth);
    });
    const onclick = () => page.setQuery({ problems: isExpanded ? null : "all" });
    const toggle = h("button.button.small.quiet", { type: "button", onclick }, isExpanded ? "Show fewer" : "Show more");
    const title = ["Needs attention", h("span.count", count(total + ofManagers.length))];
    return card({ title, flush: true, actions: all.length > FOLDED_ROWS && toggle }, h("ul.attention", rows));
  };
}
