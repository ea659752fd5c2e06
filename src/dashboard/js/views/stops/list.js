// Emergency stops: the form that starts one, the active ones with their progress, and the resumed ones.

import { path } from "../../api/client.js";
import { can } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { hrefWith } from "../../core/router.js";
import { actionButton, openAction } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { field, initialValues } from "../../ui/form.js";
import { icon } from "../../ui/icons.js";
import { card, empty, loaded, notice, pageHeader } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { age } from "../../ui/text.js";
import { previewer } from "../content/preview.js";
import { agentNames, emergencyStop, matchesView, matchRequest, resumeStop } from "./actions.js";

/** @typedef {import("./actions.js").Stop} Stop */
/**
 * @typedef {{stop: Stop, names: string[], pending: number, stopping: number, unreachable: number,
 *   unreachable_replicas: {agent: string, replica: number, container: string}[]}} Progress
 */

/** @type {import("../../ui/form.js").Field[]} */
const FIELDS = [
  {
    name: "scope",
    label: "Agents",
    type: "select",
    options: [
      ["selector", "Those that match a selector"],
      ["all", "All agents"],
    ],
  },
  {
    name: "selector",
    label: "Label selector",
    required: true,
    placeholder: "team=billing",
    when: ({ scope }) => scope === "selector",
  },
  {
    name: "reason",
    label: "Reason",
    required: true,
    placeholder: "Runaway spending",
    help: "Shown on each paused agent, and in the events.",
  },
];

function stopForm() {
  const [values, preview] = [initialValues(FIELDS), previewer()];
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    openAction(emergencyStop(values, () => Object.assign(values, initialValues(FIELDS))));
  };
  return () => {
    const request = matchRequest(values);
    const matches = request && preview(request);
    const isPointless = Boolean(
      matches && !matches.pending && (matches.data?.matched === 0 || matches.error?.transient === false),
    );
    const button = h(
      "button.button.danger.solid",
      { type: "submit", disabled: isPointless },
      icon("emergency"),
      "Review and stop",
    );
    return card(
      { title: "Stop agents now" },
      h(
        "div.halves",
        h(
          "form.stack",
          { onsubmit },
          FIELDS.map((definition) => field(definition, values)),
          h("div", button),
        ),
        h(
          "div.inset",
          matches ? matchesView(matches) : h("p.muted", "The agents that match appear here, before anything is stopped."),
        ),
      ),
    );
  };
}

/** @param {Stop} stop */
function scope({ selector }) {
  return selector ? h("code", selector) : "All agents";
}

/** @param {Progress} progress */
function progressView({ stop, names, pending, stopping, unreachable, unreachable_replicas: replicas }) {
  const places = replicas.map(({ agent, replica, container }) => `${agent}/${replica} in ${container}`).join(", ");
  const isStopping = pending + stopping > 0;
  const label = isStopping ? `Stopping ${plural(stopping, "replica")}` : "No process is running";
  return h(
    "div.stop-progress",
    { role: "group", "aria-label": "Progress" },
    h(
      "div.row",
      h("strong", stop.reason),
      (isStopping || !unreachable) && badge("", { label, tone: isStopping ? "busy" : "ok" }),
    ),
    unreachable > 0 &&
      notice("warn", `${plural(unreachable, "replica")} may still run, in containers that do not respond: ${places}`),
    agentNames(names, stop.agents),
  );
}

/** @type {import("../../ui/table.js").Column<Stop>[]} */
const COLUMNS = [
  { title: "Scope", optional: true, cell: scope },
  { title: "Agents", numeric: true, cell: (row) => count(row.agents) },
  { title: "Stopped", optional: true, cell: (row) => [age(row.at), h("span.muted", ` by ${row.by}`)] },
];

/**
 * @param {Stop[]} stops
 * @param {Progress} [progress]
 */
function activeCard(stops, progress) {
  const reason = (/** @type {Stop} */ { id, reason }) =>
    h("a.name", { href: hrefWith({ stop: id }), "aria-current": stops.length > 1 && id === progress?.stop.id }, reason);
  const rows = table({
    label: "Active stops",
    rows: stops,
    key: (row) => row.id,
    columns: [
      { title: "Reason", wide: true, cell: reason },
      ...COLUMNS,
      { title: "", cell: (row) => actionButton(resumeStop(row), { small: true }) },
    ],
    empty: empty({
      icon: "emergency",
      title: "No active emergency stop",
      text: "An operator can start one here, or on the command line:",
      command: ["emergency", "stop", "-l", "team=billing", "--reason", "Runaway spending"],
    }),
  });
  return card({ title: "Active", flush: true }, rows, stops.length > 0 && progress && progressView(progress));
}

/** @param {Stop[]} stops */
function resumedCard(stops) {
  /** @type {import("../../ui/table.js").Column<Stop>[]} */
  const columns = [
    { title: "Reason", wide: true, cell: (row) => row.reason },
    ...COLUMNS,
    { title: "Resumed", cell: (row) => [age(row.resumed_at), h("span.muted.optional", ` by ${row.resumed_by}`)] },
  ];
  return card({ title: "Resumed", flush: true }, table({ label: "Resumed stops", rows: stops, key: (row) => row.id, columns }));
}

/** @type {import("../../core/page.js").View} */
export default function stopsView(page) {
  const stops = page.live(() => "/emergency-stops?resumed=true");
  /** @type {(isActive: boolean) => Stop[]} */
  const withState = (isActive) =>
    stops.data?.items.filter((/** @type {Stop} */ stop) => (stop.resumed_at === null) === isActive) ?? [];
  const progress = page.live(
    () => {
      const active = withState(true);
      const chosen = active.find(({ id }) => id === page.query.get("stop")) ?? active[0];
      return chosen && path`/emergency-stops/${chosen.id}`;
    },
    { every: 2000, events: false },
  );
  const form = stopForm();
  return () => [
    pageHeader({
      title: "Emergency stop",
      subtitle: "Pause many agents at once, and resume exactly those later. Their messages and checkpoints are kept.",
    }),
    can("operator") && form(),
    loaded(stops, () => [
      activeCard(withState(true), progress.data),
      withState(false).length > 0 && resumedCard(withState(false)),
    ]),
  ];
}
