// The Docker Engines that the cluster watches.

import { h } from "../../core/dom.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { age, objectLink, reasonText } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { ADD, engineActions } from "./actions.js";

/** @type {() => import("../../ui/table.js").Table<any>} */
const tableOptions = () => ({
  label: "Engines",
  key: (row) => row.id,
  empty: empty({
    icon: "engine",
    title: "No engines yet",
    text: "Add a Docker Engine to adopt its containers, and to create pools on it.",
    command: ["engine", "add", "local", "unix:///var/run/docker.sock"],
  }),
  columns: [
    { title: "Name", cell: (row) => objectLink("engine", row.name) },
    { title: "State", cell: (row) => badge(row.state) },
    { title: "Address", optional: true, cell: (row) => h("span.mono", row.url) },
    { title: "Reason", wide: true, optional: true, cell: (row) => reasonText(row.reason) },
    { title: "Added", optional: true, cell: (row) => h("span.muted", age(row.added_at)) },
    { title: "", cell: (row) => actionMenu(`Actions for ${row.name}`, engineActions(row)) },
  ],
});

/** @type {import("../../core/page.js").View} */
export default function engines(page) {
  const table = cursorTable(page, { path: () => "/engines" });
  return () => [
    pageHeader({
      title: "Engines",
      subtitle: "The Docker Engines whose containers the cluster watches.",
      actions: actionButton(ADD, { primary: true }),
    }),
    card({ flush: true }, table(tableOptions())),
  ];
}
