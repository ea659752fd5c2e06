// Creating and revoking API tokens and join tokens.

import { path } from "../../api/client.js";
import { session } from "../../api/session.js";
import { knownNamespaces } from "../../app/cluster.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { listItems } from "../../ui/form.js";
import { notice } from "../../ui/layout.js";
import { copyButton } from "../../ui/text.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("../../ui/form.js").Values} Values */

const DAY = 86_400;

/** @type {Record<string, {label: string, seconds: number | null}>} By the value of `--expires`. */
const LIFETIMES = {
  "1h": { label: "In 1 hour", seconds: 3600 },
  "1d": { label: "In 1 day", seconds: DAY },
  "7d": { label: "In 7 days", seconds: 7 * DAY },
  "30d": { label: "In 30 days", seconds: 30 * DAY },
  "90d": { label: "In 90 days", seconds: 90 * DAY },
  "365d": { label: "In 1 year", seconds: 365 * DAY },
  never: { label: "Never", seconds: null },
};

/**
 * @param {string} value
 * @returns {import("../../ui/form.js").Field}
 */
function expiryField(value) {
  const options = Object.entries(LIFETIMES).map(([span, { label }]) => [span, label]);
  return { name: "expires", label: "Expires", type: "select", value, options };
}

/** @param {{token: string}} created */
function shownOnce({ token }) {
  return [
    notice("warn", "Copy the token now. It is not stored, and cannot be shown again."),
    h("div.new-token", h("code", token), copyButton(token, "Copy token")),
  ];
}

/** @param {Values} values */
const namespacesOf = ({ role, namespaces }) => (role === "admin" ? [] : listItems(namespaces));

/** @param {Values} values */
const grantsLogs = ({ role, logs }) => role === "viewer" && Boolean(logs);

/** @type {Action} */
export const createToken = {
  label: "New API token",
  icon: "plus",
  role: "admin",
  submit: "Create",
  fields: [
    { name: "name", label: "Name", required: true, placeholder: "ci", help: "The audit log records changes under this name." },
    {
      name: "role",
      label: "Role",
      type: "select",
      options: [
        ["viewer", "Viewer: reads, except values that may be secret"],
        ["operator", "Operator: also changes agents and containers"],
        ["admin", "Admin: also changes managers and tokens"],
      ],
    },
    {
      name: "namespaces",
      label: "Namespaces",
      placeholder: "The whole cluster",
      help: "Limits the token to these namespaces. Separate them with commas.",
      when: ({ role }) => role !== "admin" && knownNamespaces().length > 0,
    },
    { name: "logs", label: "Let it read the logs of agents", type: "checkbox", when: ({ role }) => role === "viewer" },
    expiryField("30d"),
  ],
  command: (values) => [
    ["token", "create", values.name || "NAME", "--role", values.role],
    [namespacesOf(values).map((name) => option("--namespace", name)), grantsLogs(values) && "--logs"],
    values.expires !== "never" && ["--expires", values.expires],
  ],
  request: (values) => ({
    method: "POST",
    path: "/tokens",
    body: {
      name: values.name,
      role: values.role,
      expires_in_seconds: LIFETIMES[values.expires].seconds,
      namespaces: namespacesOf(values),
      logs: grantsLogs(values),
    },
  }),
  result: shownOnce,
};

/** @type {Action} */
export const createCallerToken = {
  label: "New caller token",
  icon: "plus",
  role: "admin",
  submit: "Create",
  fields: [
    { name: "name", label: "Name", required: true, placeholder: "website" },
    { name: "agents", label: "Agents", required: true, placeholder: "shop-*", help: "The token can only call these." },
    expiryField("90d"),
  ],
  command: ({ name, agents, expires }) => [
    "token",
    "create",
    name || "NAME",
    option("--agent", listItems(agents).join(",") || "PATTERN"),
    expires !== "never" && ["--expires", expires],
  ],
  request: ({ name, agents, expires }) => ({
    method: "POST",
    path: "/gateway/tokens",
    body: { name, agents: listItems(agents), expires_in_seconds: LIFETIMES[expires].seconds },
  }),
  result: shownOnce,
};

/**
 * @param {Values} values
 * @returns {string[]}
 */
function labelPairs({ role, labels }) {
  return role === "runner" ? listItems(labels) : [];
}

/** @param {Values} values */
const allowsEngine = ({ role, engine }) => role === "runner" && Boolean(engine);

/** @param {string} pair */
function parseLabel(pair) {
  const at = pair.indexOf("=");
  if (at < 1) throw new Error(`\`${pair}\` is not a label. Write each one as key=value.`);
  return [pair.slice(0, at), pair.slice(at + 1)];
}

/** @type {Action} */
export const createJoinToken = {
  label: "New join token",
  icon: "plus",
  role: "admin",
  submit: "Create",
  fields: [
    {
      name: "role",
      label: "For",
      type: "select",
      options: [
        ["runner", "A container's runner"],
        ["manager", "An additional manager"],
      ],
    },
    {
      name: "uses",
      label: "Uses",
      type: "number",
      value: 1,
      min: 1,
      placeholder: "Unlimited",
      help: "Leave it empty for no limit.",
    },
    expiryField("1d"),
    {
      name: "labels",
      label: "Labels",
      placeholder: "zone=a, disk=ssd",
      help: "The containers that join get these labels.",
      when: ({ role }) => role === "runner",
    },
    {
      name: "engine",
      label: "Let them add their machine's Docker Engine",
      type: "checkbox",
      when: ({ role }) => role === "runner",
    },
  ],
  command: (values) => [
    [
      "cluster",
      "join-token",
      "create",
      "--role",
      values.role,
      option("--uses", values.uses ?? "unlimited"),
      "--expires",
      values.expires,
    ],
    labelPairs(values).map((pair) => option("--label", pair)),
    allowsEngine(values) && "--engine",
  ],
  request: (values) => ({
    method: "POST",
    path: "/cluster/join-tokens",
    body: {
      role: values.role,
      uses: values.uses,
      expires_in_seconds: LIFETIMES[values.expires].seconds,
      labels: Object.fromEntries(labelPairs(values).map(parseLabel)),
      engine: allowsEngine(values),
    },
  }),
  result: shownOnce,
};

/**
 * @param {{id: string, name: string}} token
 * @returns {Action}
 */
export function revokeToken({ id, name }) {
  const isOwn = id === session.identity?.token_id;
  return {
    label: "Revoke",
    role: "admin",
    danger: true,
    confirm: isOwn ? name : undefined,
    title: `Revoke ${name}`,
    description: "Programs and dashboard sessions that use this token lose access at once. This cannot be undone.",
    extra: () => isOwn && notice("warn", "You are signed in with this token, and will be signed out."),
    command: () => ["token", "revoke", name],
    request: () => ({ method: "DELETE", path: path`/tokens/${id}` }),
    done: () => `Revoked ${name}`,
  };
}

/**
 * @param {{id: string}} token
 * @returns {Action}
 */
export function revokeJoinToken({ id }) {
  return {
    label: "Revoke",
    role: "admin",
    danger: true,
    title: `Revoke ${id}`,
    description: "Nothing can join with this token any more. Runners and managers that have already joined are not affected.",
    command: () => ["cluster", "join-token", "revoke", id],
    request: () => ({ method: "DELETE", path: path`/cluster/join-tokens/${id}` }),
    done: () => `Revoked ${id}`,
  };
}
