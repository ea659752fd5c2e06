// One agent: its header, its actions and its tabs.

import { path } from "../../api/client.js";
import { can, canReadLogs } from "../../api/session.js";
import { h, redraw } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { badge, stateBadge } from "../../ui/badge.js";
import { icon } from "../../ui/icons.js";
import { card, loaded, pageHeader, tabs } from "../../ui/layout.js";
import { reasonText } from "../../ui/text.js";
import { chooseTab } from "../content/tabs.js";
import { urlText } from "../gateway/cells.js";
import { gatewayTab } from "../gateway/tab.js";
import { eventList } from "../history/event-list.js";
import { migrate, pause, remove, restart, resume, rollBack, runNow, scale, start, stop } from "./actions.js";
import { activityTab } from "./activity.js";
import { checkpointsTab } from "./checkpoints.js";
import { generationsTab } from "./generations.js";
import { keysTab } from "./keys.js";
import { outputTab } from "./output/tab.js";
import { placementTab } from "./placement.js";
import { replicasTab } from "./replicas.js";
import { specTab } from "./spec/tab.js";
import { terminalTab } from "./terminal/tab.js";

/** @type {import("./types.js").Tab} */
function eventsTab(page, name) {
  const events = eventList(page, { kind: "agent", object: name });
  return () => card({ flush: true }, events());
}

/** @type {import("../content/tabs.js").TabEntry<import("./types.js").Tab>[]} */
const TABS = [
  { id: "", label: "Replicas", open: replicasTab },
  { id: "activity", label: "Activity", open: activityTab },
  { id: "gateway", label: "Gateway", open: gatewayTab },
  { id: "output", label: "Output", open: outputTab, role: "operator", isGranted: canReadLogs },
  { id: "terminal", label: "Terminal", open: terminalTab, role: "operator" },
  { id: "events", label: "Events", open: eventsTab },
  { id: "placement", label: "Placement", open: placementTab },
  { id: "generations", label: "Generations", open: generationsTab },
  { id: "keys", label: "Keys", open: keysTab, role: "operator" },
  { id: "checkpoints", label: "Checkpoints", open: checkpointsTab },
  { id: "spec", label: "Spec", open: specTab },
];

/**
 * The reason of a running agent is only that of its first replica, which the table of replicas has.
 * @param {import("./types.js").Agent} agent
 */
function summary({ state, reason, counts, spec }) {
  return state === "running" ? `${count(counts.running)} of ${plural(spec.replicas, "replica")} running` : reasonText(reason);
}

/**
 * @param {import("./types.js").Agent} agent
 * @param {import("../gateway/types.js").ExposedAgent | undefined} exposed
 */
function header(agent, exposed) {
  const url = exposed && urlText(exposed, exposed.custom_urls?.[0] ?? exposed.host_url ?? exposed.url);
  const isEditable = can("operator") && agent.desired !== "removed";
  return pageHeader({
    title: agent.name,
    crumbs: [["Agents", href("/agents")]],
    badge: [stateBadge(agent), agent.desired === "removed" && badge("deleting")],
    subtitle: [summary(agent), url && h("span.agent-url", url)],
    actions: [
      actionButton(resume(agent) || runNow(agent) || start(agent), { primary: agent.desired !== "running" }),
      actionButton(scale(agent, agent.spec.replicas)),
      actionButton(restart(agent)),
      isEditable && h("a.button", { href: href(path`/agents/${agent.name}/edit`) }, icon("edit"), "Edit"),
      actionMenu("More actions", [pause(agent), migrate(agent), rollBack(agent), stop(agent), remove(agent)]),
    ],
  });
}

/** @type {import("../../core/page.js").View} */
export default function agentView(page) {
  const { name, tab } = page.params;
  const agent = page.live(() => path`/agents/${name}`);
  const { links, open } = chooseTab(TABS, path`/agents/${name}`, tab);
  const content = open(page, name);
  const linksFor = (/** @type {import("./types.js").Agent} */ { spec }) =>
    links.filter(({ label, current }) => current || ((label !== "Keys" || spec.keyed) && (label !== "Gateway" || spec.expose)));
  let isExposed = false;
  const exposed = page.live(() => (isExposed ? path`/gateway/agents/${name}` : null), { every: 0 });
  return () =>
    loaded(agent, (current) => {
      if (isExposed !== Boolean(current.spec.expose)) {
        isExposed = !isExposed;
        redraw();
      }
      return [header(current, isExposed ? exposed.data : undefined), tabs("Agent", linksFor(current)), content(current)];
    });
}
