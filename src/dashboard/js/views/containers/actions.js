// The actions on containers.

import { path } from "../../api/client.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { currentPath, href, navigate } from "../../core/router.js";
import { lines } from "../../ui/form.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("../../ui/form.js").Field} Field */
/**
 * The fields that a container and its row in a table have in common.
 * @typedef {object} Container
 * @property {string} id
 * @property {string} name
 * @property {number} version
 * @property {string} state
 * @property {string | null} address
 * @property {string | null} fingerprint
 * @property {string | null} cordoned
 * @property {{state: string, obstacle: string | null, deadline: number | null} | null} drain
 */

/** @type {Field} */
export const LABELS_FIELD = {
  name: "labels",
  label: "Labels",
  type: "textarea",
  rows: 3,
  placeholder: "zone=a",
  help: "One key=value on each line.",
};

/** @param {string} text */
export function parseLabels(text) {
  const pairs = lines(text).map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`"${line}" is not a label. Write it as key=value.`);
    return [line.slice(0, at), line.slice(at + 1)];
  });
  const repeated = pairs.find(([key], index) => pairs.findIndex(([other]) => other === key) < index);
  if (repeated) throw new Error(`The label "${repeated[0]}" is set twice. Remove one of the lines.`);
  return Object.fromEntries(pairs);
}

/** @param {string} text */
export function labelOptions(text) {
  return lines(text).map((line) => option("--label", line));
}

/** @type {Action} */
export const REGISTER = {
  label: "Register",
  icon: "plus",
  title: "Register a container",
  description: "Reserves a name and labels. The runner joins later, with a join token that was created for this name.",
  fields: [{ name: "name", label: "Name", required: true }, LABELS_FIELD],
  command: ({ name, labels }) => ["container", "register", name || { raw: "NAME" }, labelOptions(labels)],
  request: ({ name, labels }) => ({ method: "POST", path: "/containers", body: { name, labels: parseLabels(labels) } }),
  done: (_, { name }) => `Registered ${name}`,
};

/**
 * @param {Container} container
 * @returns {Action | false}
 */
export function approve({ id, name, state, address, fingerprint }) {
  if (state !== "candidate" || !fingerprint) return false;
  return {
    label: "Approve",
    icon: "check",
    title: `Approve ${name}`,
    description: `The runner at ${address} chose its own name. Approve it only if its log shows the same key fingerprint.`,
    extra: () => h("pre.code", fingerprint),
    command: () => ["container", "approve", name, "--fingerprint", fingerprint],
    request: () => ({ method: "POST", path: path`/containers/${id}/approve`, body: { fingerprint } }),
    done({ trouble }) {
      if (trouble) throw new Error(`The runner did not receive its join token: ${trouble}. Approve it again.`);
      // The container may be renamed when its runner joins, but it keeps its id.
      if (currentPath().startsWith(`/containers/${name}`)) navigate(href(`/containers/${id}`), { replace: true });
      return `Approved ${name}`;
    },
  };
}

/**
 * @param {Container} container
 * @returns {Action | false}
 */
export function cordon({ id, name, state, cordoned }) {
  if (state === "candidate") return false;
  if (cordoned !== null) {
    return {
      label: "Uncordon",
      icon: "ok",
      title: `Uncordon ${name}`,
      description: "New agents can be placed in this container again.",
      command: () => ["container", "uncordon", name],
      request: () => ({ method: "POST", path: path`/containers/${id}/uncordon` }),
      done: () => `Uncordoned ${name}`,
    };
  }
  return {
    label: "Cordon",
    icon: "cordon",
    title: `Cordon ${name}`,
    description: "No new agents are placed in this container. Those that are already there keep running.",
    fields: [{ name: "reason", label: "Reason", help: "Optional. Other operators see it." }],
    command: ({ reason }) => ["container", "cordon", name, option("--reason", reason)],
    request: ({ reason }) => ({ method: "POST", path: path`/containers/${id}/cordon`, body: { reason } }),
    done: () => `Cordoned ${name}`,
  };
}

/** The form of a drain, and its values as command line options and as a request body. */
export const DRAIN_OPTIONS = {
  /** @type {Field[]} */
  fields: [
    { name: "minutes", label: "Deadline in minutes", type: "number", min: 1, max: 525_600, placeholder: "None" },
    {
      name: "onDeadline",
      label: "At the deadline",
      type: "select",
      options: [
        ["pause", "Pause: stop moving replicas"],
        ["force", "Force: stop the remaining replicas"],
        ["abort", "Abort: accept agents again"],
      ],
      when: ({ minutes }) => minutes !== null,
    },
  ],
  args: (/** @type {any} */ { minutes, onDeadline }) =>
    minutes !== null && ["--deadline", `${minutes}m`, "--on-deadline", onDeadline],
  body: (/** @type {any} */ { minutes, onDeadline }) =>
    minutes === null ? {} : { deadline_seconds: minutes * 60, on_deadline: onDeadline },
};

/**
 * @param {Container} container
 * @returns {Action | false}
 */
export function drain({ id, name, state, drain: current }) {
  if (state === "candidate" || (current && current.state !== "paused")) return false;
  return {
    label: "Drain",
    icon: "leave",
    danger: true,
    title: `Drain ${name}`,
    description: "All replicas move to other containers, within their disruption budgets. No new ones are placed here.",
    fields: DRAIN_OPTIONS.fields,
    command: (values) => ["container", "drain", name, DRAIN_OPTIONS.args(values)],
    request: (values) => ({ method: "POST", path: path`/containers/${id}/drain`, body: DRAIN_OPTIONS.body(values) }),
    done: () => `Started draining ${name}`,
  };
}

/**
 * @param {Container} container
 * @returns {Action | false}
 */
export function undrain({ id, name, drain: current }) {
  if (!current) return false;
  return {
    label: "Undrain",
    icon: "rollback",
    title: `Undrain ${name}`,
    description: "The container accepts agents again. Replicas that have moved do not move back.",
    command: () => ["container", "undrain", name],
    request: () => ({ method: "POST", path: path`/containers/${id}/undrain` }),
    done: () => `Undrained ${name}`,
  };
}

/**
 * @param {Container & {labels: Record<string, string>, label_sources: Record<string, string>}} container
 * @returns {Action}
 */
export function editLabels({ id, name, version, labels, label_sources: sources }) {
  const own = Object.entries(labels).filter(([key]) => sources[key] === "operator");
  return {
    label: "Edit labels",
    icon: "label",
    title: `Labels of ${name}`,
    submit: "Save",
    description: "These replace the labels that operators have set. Those from the engine, the join token and the runner remain.",
    fields: [{ ...LABELS_FIELD, rows: 5, value: own.map((pair) => pair.join("=")).join("\n") }],
    command: (values) => ["container", "label", name, labelOptions(values.labels)],
    request: (values) => ({
      method: "PUT",
      path: path`/containers/${id}/labels`,
      body: { labels: parseLabels(values.labels) },
      version,
    }),
    done: () => `Saved the labels of ${name}`,
  };
}

/**
 * @param {Container} container
 * @returns {Action}
 */
export function remove({ id, name }) {
  return {
    label: "Remove",
    icon: "trash",
    danger: true,
    title: `Remove ${name}`,
    description: "The container is unregistered, and its runner must join again to return. Drain it first if it has agents.",
    command: () => ["container", "rm", name],
    request: () => ({ method: "DELETE", path: path`/containers/${id}` }),
    done() {
      if (currentPath().startsWith("/containers/")) navigate(href("/containers"));
      return `Removed ${name}`;
    },
  };
}

/** @type {Action} */
export const SCAN = {
  label: "Scan network",
  icon: "discovery",
  title: "Scan a network",
  submit: "Start scan",
  description: "Finds runners that have not joined. Those without a join token wait for your approval.",
  fields: [
    { name: "networks", label: "Networks", required: true, placeholder: "10.1.0.0/24", help: "At most 65,536 addresses in all." },
    { name: "ports", label: "Ports", placeholder: "7997, 2375" },
  ],
  command: ({ networks, ports }) => [
    ["discovery", "scan", networks.trim() ? items(networks) : { raw: "CIDR" }],
    option("--port", items(ports).join(",")),
  ],
  request({ networks, ports }) {
    const invalid = items(ports).find((port) => !/^\d+$/.test(port) || Number(port) < 1 || Number(port) > 65535);
    if (invalid) throw new Error(`"${invalid}" is not a port. Use numbers from 1 to 65535.`);
    const body = { cidrs: items(networks), ports: items(ports).length ? items(ports).map(Number) : null };
    return { method: "POST", path: "/discovery/scan", body };
  },
  done() {
    navigate(href("/discovery"));
    return "Started the scan";
  },
};

/** @param {string} text A list with commas or spaces. */
function items(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}
