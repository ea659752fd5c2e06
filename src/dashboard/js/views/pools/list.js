// All pools.

import { h } from "../../core/dom.js";
import { actionButton, actionMenu } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { objectLink, reasonText } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { CREATE, poolActions } from "./actions.js";

/** @type {() => import("../../ui/table.js").Table<any>} */
const tableOptions = () => ({
  label: "Pools",
  key: (row) => row.id,
  empty: empty({
    icon: "pool",
    title: "No pools yet",
    text: "A pool needs an engine and an image.",
    command: "pool create workers --engine local --image python:3-slim --max 10 -- sleep infinity".split(" "),
  }),
  columns: [
    { title: "Name", cell: (row) => objectLink("pool", row.name) },
    { title: "State", cell: (row) => badge(row.state) },
    { title: "Ready", numeric: true, cell: (row) => `${row.ready}/${row.size}` },
    { title: "Range", numeric: true, optional: true, cell: ({ spec }) => `${spec.min} to ${spec.max}` },
    { title: "Image", optional: true, cell: ({ spec }) => h("span.tag.mono", { title: spec.image }, spec.image) },
    { title: "Reason", wide: true, optional: true, cell: (row) => reasonText(row.reason) },
    { title: "", cell: (row) => actionMenu(`Actions for ${row.name}`, poolActions(row)) },
  ],
});

/** @type {import("../../core/page.js").View} */
export default function pools(page) {
  const table = cursorTable(page, { path: () => "/pools" });
  return () => [
    pageHeader({
      title: "Pools",
      subtitle: "Pools create containers when replicas fit nowhere else, and remove idle ones.",
      actions: actionButton(CREATE, { primary: true }),
    }),
    card({ flush: true }, table(tableOptions())),
  ];
}
