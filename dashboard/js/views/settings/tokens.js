// API tokens and join tokens.

import { session } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { count, words } from "../../core/format.js";
import { actionButton } from "../../ui/action.js";
import { badge } from "../../ui/badge.js";
import { card, empty, pageHeader } from "../../ui/layout.js";
import { age, labelList } from "../../ui/text.js";
import { cursorTable } from "../content/cursor-table.js";
import { createJoinToken, createToken, revokeJoinToken, revokeToken } from "./token-actions.js";

/** @typedef {{id: string, role: string, expires_at: number | null}} Token */

/** @param {Token} token */
function expiry({ expires_at: time }) {
  if (time === null) return h("span.muted", "Never");
  return time < Date.now() ? badge("expired") : age(time);
}

/** @type {import("../../ui/table.js").Column<Token & {name: string, scope?: {agents: string[]}}>[]} */
const TOKEN_COLUMNS = [
  { title: "Name", cell: (row) => [h("strong", row.name), row.id === session.identity?.token_id && [" ", h("span.tag", "you")]] },
  { title: "Role", cell: (row) => (row.scope ? `Caller of ${row.scope.agents.join(", ")}` : words(row.role)) },
  { title: "ID", wide: true, optional: true, cell: (row) => h("code", row.id) },
  { title: "Expires", cell: expiry },
  { title: "", cell: (row) => actionButton(revokeToken(row), { small: true }) },
];

/** @type {import("../../ui/table.js").Column<Token & {uses_left: number | null, labels: Record<string, string>, engine?: boolean}>[]} */
const JOIN_COLUMNS = [
  { title: "ID", cell: (row) => h("code", row.id) },
  { title: "For", optional: true, cell: (row) => `${words(row.role)}${row.engine ? " with engine" : ""}` },
  { title: "Labels", wide: true, optional: true, cell: (row) => labelList(row.labels, 3) },
  {
    title: "Uses left",
    numeric: true,
    optional: true,
    cell: (row) => (row.uses_left === null ? "Unlimited" : count(row.uses_left)),
  },
  { title: "Expires", cell: expiry },
  { title: "", cell: (row) => actionButton(revokeJoinToken(row), { small: true }) },
];

/** @type {import("../../core/page.js").View} */
export default function tokensView(page) {
  const tokens = cursorTable(page, { path: () => "/tokens" });
  const joinTokens = cursorTable(page, { path: () => "/cluster/join-tokens", parameter: "join-page" });
  const key = (/** @type {Token} */ row) => row.id;
  const none = empty({
    icon: "token",
    title: "No join tokens",
    text: "A runner or a manager needs a join token to enter the cluster.",
    command: ["cluster", "join-token", "create"],
  });
  return () => [
    pageHeader({
      title: "Tokens",
      subtitle: "API tokens let people and programs use the cluster. Join tokens let runners and managers enter it.",
    }),
    card(
      { title: "API tokens", actions: actionButton(createToken, { small: true }), flush: true },
      tokens({ label: "API tokens", columns: TOKEN_COLUMNS, key }),
    ),
    card(
      { title: "Join tokens", actions: actionButton(createJoinToken, { small: true }), flush: true },
      joinTokens({ label: "Join tokens", columns: JOIN_COLUMNS, key, empty: none }),
    ),
  ];
}
