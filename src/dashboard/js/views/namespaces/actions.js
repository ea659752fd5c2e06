// Creating, editing and deleting namespaces. Only admins may do so.

import { path } from "../../api/client.js";
import { cluster } from "../../app/cluster.js";
import { option } from "../../core/command.js";
import { initialValues, listItems } from "../../ui/form.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("../../ui/form.js").Field} Field */
/** @typedef {import("../../ui/form.js").Values} Values */
/**
 * @typedef {{quota?: Record<string, number | null>, containers?: string, max_priority?: number} &
 *   Partial<Record<"hosts" | "users" | "reach", string[]>>} Spec
 */
/** @typedef {{name: string, version: number, spec: Spec, usage: Record<string, number>}} Namespace */

const MIB = 2 ** 20;

/** A field counts in multiples of `scale`, which the command line calls `unit`. */
const QUOTAS = [
  { name: "agents", label: "Agents", flag: "agents", scale: 1, unit: "" },
  { name: "replicas", label: "Replicas", flag: "replicas", scale: 1, unit: "" },
  { name: "cpu_millis", label: "CPU in millicores", flag: "cpu", scale: 1, unit: "m" },
  { name: "memory_bytes", label: "Memory in MiB", flag: "memory", scale: MIB, unit: "MiB" },
  { name: "blob_bytes", label: "Blobs in MiB", flag: "blobs", scale: MIB, unit: "MiB" },
  { name: "mailbox_bytes", label: "Mailboxes in MiB", flag: "mailboxes", scale: MIB, unit: "MiB" },
];

const LISTS = /** @type {const} */ ([
  { name: "hosts", label: "Hosts", flag: "host", help: "Host names for its exposed agents." },
  { name: "users", label: "Users", flag: "user", help: "Users that its agents may run as." },
  { name: "reach", label: "Reach", flag: "reach", help: "Other prefixes that its agents may address." },
]);

/**
 * @param {Spec} spec
 * @returns {Field[]}
 */
function specFields(spec) {
  /** @type {Field[]} */
  const quotas = QUOTAS.map(({ name, label, scale }) => {
    const limit = spec.quota?.[name] ?? null;
    return { name, label, type: "number", half: true, min: 0, placeholder: "No limit", value: limit && Math.ceil(limit / scale) };
  });
  return [
    ...quotas,
    {
      name: "containers",
      label: "Containers",
      placeholder: "All",
      value: spec.containers,
      help: "A label selector, such as quorate.team=shop.",
    },
    ...LISTS.map(({ name, label, help }) => ({ name, label, help, half: true, value: spec[name]?.join(", ") })),
    {
      name: "priority",
      label: "Highest priority",
      type: "number",
      half: true,
      min: 0,
      max: 65535,
      value: spec.max_priority || null,
    },
  ];
}

/**
 * Applies a form to a spec, and returns the options that do the same. A field that was not changed keeps its stored value,
 * because the form rounds sizes.
 * @param {Spec} stored
 * @param {Values} values
 */
function changes(stored, values) {
  const before = initialValues(specFields(stored));
  const isChanged = (/** @type {{name: string}} */ { name }) => values[name] !== before[name];
  const spec = { ...stored, quota: { ...stored.quota } };
  /** @type {import("../../core/command.js").Arguments} */
  const options = [];
  for (const { name, flag, scale, unit } of QUOTAS.filter(isChanged)) {
    spec.quota[name] = values[name] === null ? null : values[name] * scale;
    options.push(values[name] === null ? ["--clear", flag] : option(`--${flag}`, `${values[name]}${unit}`));
  }
  if (isChanged({ name: "containers" })) {
    spec.containers = values.containers.trim();
    options.push(spec.containers ? option("--containers", spec.containers) : stored.containers && ["--clear", "containers"]);
  }
  for (const { name, flag } of LISTS.filter(isChanged)) {
    spec[name] = listItems(values[name]);
    // The option adds to the stored list.
    options.push(before[name] && ["--clear", flag], option(`--${flag}`, spec[name].join(",")));
  }
  if (isChanged({ name: "priority" })) {
    spec.max_priority = values.priority ?? 0;
    options.push(option("--max-priority", spec.max_priority));
  }
  return { spec, options };
}

/** @type {Action} */
export const createNamespace = {
  label: "New namespace",
  icon: "plus",
  role: "admin",
  submit: "Create",
  description: "The namespace shop owns everything that is named shop, shop-* or shop.*, including existing objects.",
  fields: [{ name: "name", label: "Name", required: true, placeholder: "shop" }, ...specFields({})],
  command: (values) => ["namespace", "create", values.name || "NAME", changes({}, values).options],
  request: (values) => ({
    method: "PUT",
    path: path`/namespaces/${values.name}`,
    body: changes({}, values).spec,
    headers: { "If-None-Match": "*" },
  }),
  done(_, { name }) {
    cluster.namespaces?.refresh();
    return `Created ${name}`;
  },
};

/**
 * @param {Namespace} namespace
 * @returns {Action}
 */
export function editNamespace({ name, version, spec }) {
  return {
    label: "Edit",
    icon: "edit",
    role: "admin",
    title: `Edit ${name}`,
    submit: "Save",
    description: "A lower limit stops nothing that already runs, and another selector moves no replica.",
    fields: specFields(spec),
    command: (values) => ["namespace", "update", name, changes(spec, values).options],
    request: (values) => ({ method: "PUT", path: path`/namespaces/${name}`, body: changes(spec, values).spec, version }),
    done: () => `Saved ${name}`,
  };
}

/**
 * @param {Namespace} namespace
 * @returns {Action}
 */
export function deleteNamespace({ name }) {
  return {
    label: "Delete",
    icon: "trash",
    role: "admin",
    danger: true,
    title: `Delete ${name}`,
    description: "Its objects are kept, without its quotas. First remove the tokens and the single sign-on rules that name it.",
    command: () => ["namespace", "rm", name],
    request: () => ({ method: "DELETE", path: path`/namespaces/${name}` }),
    done() {
      cluster.namespaces?.refresh();
      return `Deleted ${name}`;
    },
  };
}
