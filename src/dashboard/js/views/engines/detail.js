// One Docker Engine: its containers, networks and events.

import { path } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { href } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, loaded, notice, pageHeader, tabs } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { NONE, reasonText } from "../../ui/text.js";
import { eventsTab } from "../containers/events-tab.js";
import { containerTable } from "../containers/table.js";
import { chooseTab } from "../content/tabs.js";
import { engineActions } from "./actions.js";

/** @typedef {import("../../core/page.js").Page} Page */

/** @param {Page} page */
function networks(page) {
  // Each read is a request to the engine.
  const list = page.live(() => path`/engines/${page.params.name}/networks`, { every: 30_000, events: false });
  const content = (/** @type {{items: any[]}} */ { items }) =>
    table({
      label: "Networks",
      rows: items,
      key: (row) => row.id,
      empty: empty({
        icon: "topology",
        title: "No networks",
        command: ["engine", "network", "create", page.params.name, "inner"],
      }),
      columns: [
        { title: "Name", cell: (row) => h("strong", row.name) },
        { title: "Driver", cell: (row) => row.driver },
        { title: "Scope", optional: true, cell: (row) => row.scope + (row.internal ? ", internal" : "") },
        { title: "Registered containers", wide: true, cell: (row) => row.containers.join(", ") || NONE },
      ],
    });
  return () => card({ flush: true }, loaded(list, content));
}

/** @param {Page} page */
function containers(page) {
  const text = "Start a container with the label quorate.enable=true on this engine, or create a pool.";
  return containerTable(
    page,
    { engine: page.params.name },
    empty({ icon: "container", title: "No containers on this engine", text }),
  );
}

/** @type {import("../content/tabs.js").TabEntry<import("../../core/page.js").View>[]} */
const TABS = [
  { id: "", label: "Containers", open: containers },
  { id: "networks", label: "Networks", open: networks },
  eventsTab("engine"),
];

/** @type {import("../../core/page.js").View} */
export default function engineView(page) {
  const { name, tab } = page.params;
  const engine = page.live(() => path`/engines/${name}`);
  const { links, open } = chooseTab(TABS, path`/engines/${name}`, tab);
  const content = open(page);
  return () =>
    loaded(engine, (data) => [
      pageHeader({
        title: data.name,
        crumbs: [["Engines", href("/engines")]],
        badge: badge(data.state),
        subtitle: [h("span.mono", data.url), data.manager && ` on manager ${data.manager}`, " · ", reasonText(data.reason)],
        actions: engineActions(data).map((action) => actionButton(action)),
      }),
      data.warning && notice("warn", reasonText(data.warning)),
      tabs("Engine", links),
      content(),
    ]);
}
