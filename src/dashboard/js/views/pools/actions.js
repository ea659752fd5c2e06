// The actions on pools. Only admins may take them.

import { path } from "../../api/client.js";
import { option } from "../../core/command.js";
import { href, navigate } from "../../core/router.js";
import { lines } from "../../ui/form.js";
import { LABELS_FIELD, labelOptions, parseLabels } from "../containers/actions.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("../../ui/form.js").Field} Field */

/**
 * @param {{image: string, min: number, max: number}} spec
 * @returns {Field[]}
 */
function sizeFields({ image, min, max }) {
  return [
    { name: "image", label: "Image", required: true, value: image, placeholder: "python:3-slim" },
    { name: "min", label: "Minimum containers", type: "number", half: true, required: true, min: 0, max: 1000, value: min },
    { name: "max", label: "Maximum containers", type: "number", half: true, required: true, min: 0, max: 1000, value: max },
  ];
}

/** @type {Action} */
export const CREATE = {
  label: "Create pool",
  icon: "plus",
  role: "admin",
  title: "Create a pool",
  fields: [
    { name: "name", label: "Name", half: true, required: true },
    { name: "engine", label: "Engine", half: true, required: true, placeholder: "local" },
    ...sizeFields({ image: "", min: 0, max: 5 }),
    { name: "cpu", label: "CPU limit in millicores", type: "number", half: true, min: 1, placeholder: "None" },
    { name: "memory", label: "Memory limit in MiB", type: "number", half: true, min: 1, placeholder: "None" },
    { ...LABELS_FIELD, rows: 2, half: true },
    {
      name: "command",
      label: "Command",
      type: "textarea",
      rows: 2,
      half: true,
      placeholder: "sleep\ninfinity",
      help: "One argument on each line.",
    },
  ],
  command: ({ name, engine, image, min, max, cpu, memory, labels, command }) => [
    ["pool", "create", name || { raw: "NAME" }, option("--engine", engine || "ENGINE"), option("--image", image || "IMAGE")],
    [option("--min", min || null), option("--max", max), cpu && ["--cpu", `${cpu}m`], memory && ["--memory", `${memory}MiB`]],
    [labelOptions(labels), lines(command).length > 0 && ["--", lines(command)]],
  ],
  request({ name, engine, image, min, max, cpu, memory, labels, command }) {
    const resources = { cpu_millis: cpu ?? 0, memory_bytes: (memory ?? 0) * 2 ** 20 };
    const body = { name, engines: [engine], image, min, max, resources, labels: parseLabels(labels), command: lines(command) };
    return { method: "POST", path: "/pools", body };
  },
  done(_, { name }) {
    navigate(href(path`/pools/${name}`));
    return `Created ${name}`;
  },
};

/**
 * @param {{id: string, name: string, version: number, state: string, spec: any}} pool
 * @returns {Action[]}
 */
export function poolActions({ id, name, version, state, spec }) {
  if (state === "deleting") return [];
  return [
    {
      label: "Edit",
      icon: "edit",
      role: "admin",
      title: `Edit ${name}`,
      submit: "Save",
      description: "A new image replaces the containers one at a time.",
      fields: sizeFields(spec),
      command: ({ image, min, max }) => [
        ["pool", "update", name, image !== spec.image && option("--image", image)],
        [option("--min", min), option("--max", max)],
      ],
      request: (values) => ({ method: "PUT", path: path`/pools/${id}`, body: { ...spec, ...values }, version }),
      done: () => `Saved ${name}`,
    },
    {
      label: "Delete",
      icon: "trash",
      role: "admin",
      danger: true,
      confirm: name,
      title: `Delete ${name}`,
      description: "Its containers are drained for at most two minutes, and then removed with their files.",
      command: () => ["pool", "rm", name],
      request: () => ({ method: "DELETE", path: path`/pools/${id}` }),
      done() {
        navigate(href("/pools"));
        return `Started deleting ${name}`;
      },
    },
  ];
}
