// The actions on Docker Engines.

import { path } from "../../api/client.js";
import { plural } from "../../core/format.js";
import { href, navigate } from "../../core/router.js";
import { DRAIN_OPTIONS } from "../containers/actions.js";

/** @typedef {import("../../ui/action.js").Action} Action */

/** @type {Action} */
export const ADD = {
  label: "Add engine",
  icon: "plus",
  role: "admin",
  title: "Add a Docker Engine",
  description: "The cluster watches the engine, and lists its containers that have the label quorate.enable=true.",
  fields: [
    { name: "name", label: "Name", required: true },
    {
      name: "url",
      label: "Address",
      required: true,
      placeholder: "unix:///var/run/docker.sock",
      help: "tls://host:port, tcp://host:port, or a Unix socket on the machine of the connected manager.",
    },
  ],
  command: ({ name, url }) => ["engine", "add", name || { raw: "NAME" }, url || { raw: "URL" }],
  request: ({ name, url }) => ({ method: "POST", path: "/engines", body: { name, url } }),
  done: (_, { name }) => `Added ${name}`,
};

/**
 * @param {{id: string, name: string}} engine
 * @returns {Action[]}
 */
export function engineActions({ id, name }) {
  return [
    {
      label: "Drain",
      icon: "leave",
      danger: true,
      title: `Drain all containers of ${name}`,
      description: "Their replicas move to other containers, within their disruption budgets.",
      fields: DRAIN_OPTIONS.fields,
      command: (values) => ["container", "drain", "--engine", name, DRAIN_OPTIONS.args(values)],
      request: (values) => ({
        method: "POST",
        path: "/cluster/drain",
        body: { containers: { engine: id }, drain: DRAIN_OPTIONS.body(values) },
      }),
      done: ({ containers }) => `Started draining ${plural(containers.length, "container")}`,
    },
    {
      label: "Undrain",
      icon: "rollback",
      title: `Undrain all containers of ${name}`,
      description: "They accept agents again. Replicas that have moved do not move back.",
      command: () => ["container", "undrain", "--engine", name],
      request: () => ({ method: "POST", path: "/cluster/undrain", body: { engine: id } }),
      done: ({ containers }) => `Undrained ${plural(containers.length, "container")}`,
    },
    {
      label: "Remove",
      icon: "trash",
      role: "admin",
      danger: true,
      title: `Remove ${name}`,
      description: "The cluster stops watching this engine. Its containers stay registered.",
      command: () => ["engine", "rm", name],
      request: () => ({ method: "DELETE", path: path`/engines/${id}` }),
      done() {
        navigate(href("/engines"));
        return `Removed ${name}`;
      },
    },
  ];
}
