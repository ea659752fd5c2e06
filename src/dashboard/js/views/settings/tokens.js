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
/** @typedef {{role: string, namespaces?: string[], logs?: boolean, agents?: string[]}} Access */
/** @typedef {Token & Access & {name: string, scope?: {agents: string[]}, identity?: {name: string} | null}} ApiToken */
/** @typedef {{name: string, spec: Access & {issuer: string, audience: string, claims: Record<string, string[]>}}} SsoRule */

/** @param {Token} token */
function expiry({ expires_at: time }) {
  if (time === null) return h("span.muted", "Never");
  return time < Date.now() ? badge("expired") : age(time);
}

/** @param {Access} access */
function accessText({ role, namespaces = [], logs, agents = [] }) {
  if (agents.length) return `Caller of ${agents.join(", ")}`;
  return `${words(role)}${logs ? " with logs" : ""}${namespaces.length ? ` in ${namespaces.join(", ")}` : ""}`;
}

/** @param {ApiToken} token */
function holder({ id, name, identity }) {
  return [
    h("strong", name),
    id === session.identity?.token_id && [" ", h("span.tag", "you")],
    identity && h("div.muted", identity.name),
  ];
}

/** @type {import("../../ui/table.js").Column<ApiToken>[]} */
const TOKEN_COLUMNS = [
  { title: "Name", cell: holder },
  { title: "Role", cell: (row) => accessText({ ...row, ...row.scope }) },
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

/** @param {SsoRule} rule */
function conditions({ spec }) {
  return labelList(Object.fromEntries(Object.entries(spec.claims).map(([claim, values]) => [claim, values.join(" or ")])));
}

/** @type {import("../../ui/table.js").Column<SsoRule>[]} */
const RULE_COLUMNS = [
  { title: "Name", cell: (row) => h("strong", row.name) },
  { title: "Issuer", wide: true, optional: true, cell: (row) => h("code", row.spec.issuer) },
  { title: "Audience", optional: true, cell: (row) => row.spec.audience },
  { title: "Claims", optional: true, cell: conditions },
  { title: "Role", cell: (row) => accessText(row.spec) },
];

/** @type {import("../../core/page.js").View} */
export default function tokensView(page) {
  const tokens = cursorTable(page, { path: () => "/tokens" });
  const joinTokens = cursorTable(page, { path: () => "/cluster/join-tokens", parameter: "join-page" });
  const rules = cursorTable(page, { path: () => "/sso/rules", parameter: "rule-page" });
  const noRules = empty({
    icon: "token",
    title: "No rules for single sign-on",
    text: "A rule lets people and CI jobs sign in through your OpenID Connect issuer.",
    command: ["sso", "add", "--help"],
  });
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
    card(
      { title: "Single sign-on", flush: true },
      rules({ label: "Rules for single sign-on", columns: RULE_COLUMNS, key: (row) => row.name, empty: noRules }),
    ),
  ];
}
