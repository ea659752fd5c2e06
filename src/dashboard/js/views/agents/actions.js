// The actions on an agent and its replicas.

import { path, withQuery } from "../../api/client.js";
import { option } from "../../core/command.js";
import { h } from "../../core/dom.js";
import { plural } from "../../core/format.js";
import { currentPath, href, navigate } from "../../core/router.js";
import { diffView } from "../content/diff-view.js";
import { pretty } from "../content/json.js";
import { previewer } from "../content/preview.js";
import { dryRunView } from "./dry-run.js";

/** @typedef {import("../../ui/action.js").Action} Action */
/** @typedef {import("../../ui/form.js").Values} Values */
/** @typedef {import("./types.js").Agent} Agent */
/** @typedef {Pick<Agent, "name" | "desired" | "state" | "sleeping" | "rollout">} Status */

const MAX_REPLICAS = 1000;

/** A preview shows a dangerous change too. Its dialog asks for the permission once the manager has refused it. */
const ALL_DANGERS = "public,discard_data,replace,separate_files,conflict";

/** @param {import("../../api/client.js").ApiRequest} request */
export function asDryRun(request) {
  const allow = request.path === "/agents" ? null : ALL_DANGERS;
  return { ...request, path: withQuery(request.path, { dry_run: true, allow }) };
}

/**
 * @param {string} name
 * @param {string} verb
 * @param {{label: string, icon: string, description: string, danger?: boolean}} text
 * @param {string} progress The verb of the toast.
 * @returns {Action}
 */
function plainAction(name, verb, text, progress) {
  return {
    ...text,
    title: `${text.label} ${name}`,
    command: () => ["agent", verb, name],
    request: () => ({ method: "POST", path: path`/agents/${name}/${verb}` }),
    done: () => `${progress} ${name}`,
  };
}

/** @param {Status} agent */
export function restart({ name, desired }) {
  const description = "Replaces all replicas according to the update policy, and starts those that have exited.";
  return desired === "running" && plainAction(name, "restart", { label: "Restart", icon: "restart", description }, "Restarting");
}

/** @param {Status} agent */
export function pause({ name, desired }) {
  const description = "Stops the processes until the agent is resumed. Its mailboxes keep accepting messages.";
  return desired === "running" && plainAction(name, "pause", { label: "Pause", icon: "pause", description }, "Pausing");
}

/** @param {Status} agent */
export function resume({ name, desired, rollout }) {
  const description =
    desired === "paused"
      ? "Starts the paused replicas. If an emergency stop covers this agent, this takes the agent out of the stop."
      : "Continues the paused rollout with the current spec.";
  const applies = desired === "paused" || (desired === "running" && rollout?.state === "paused");
  return applies && plainAction(name, "resume", { label: "Resume", icon: "play", description }, "Resuming");
}

/** @param {Status} agent */
export function stop({ name, desired }) {
  const description = "Stops all replicas. The agent rejects messages until it is started again, and keeps its checkpoints.";
  const applies = desired === "running" || desired === "paused";
  return applies && plainAction(name, "stop", { label: "Stop", icon: "stop", description, danger: true }, "Stopping");
}

/** @param {Status} agent */
export function start({ name, desired, state, sleeping }) {
  if (sleeping) return plainAction(name, "start", { label: "Wake", icon: "play", description: "Starts one replica." }, "Waking");
  const description = "Starts the replicas that are stopped or have exited.";
  const applies = desired === "stopped" || (desired === "running" && ["stopped", "failed"].includes(state));
  return applies && plainAction(name, "start", { label: "Start", icon: "play", description }, "Starting");
}

/** @param {Agent} agent */
export function runNow({ name, desired, schedule }) {
  const description = "Starts a run outside the schedule.";
  const applies = desired === "running" && schedule !== undefined;
  return applies && plainAction(name, "start", { label: "Run now", icon: "play", description }, "Starting a run of");
}

/**
 * @param {Status} agent
 * @returns {Action | false}
 */
export function remove({ name, desired }) {
  return (
    desired !== "removed" && {
      label: "Delete",
      icon: "trash",
      danger: true,
      confirm: name,
      title: `Delete ${name}`,
      description:
        "Stops the agent, and deletes its history, checkpoints and kept files. Its waiting messages become dead letters.",
      command: () => ["agent", "rm", name],
      request: () => ({ method: "DELETE", path: path`/agents/${name}` }),
      done() {
        if (`${currentPath()}/`.startsWith(`/agents/${name}/`)) navigate(href("/agents"));
        return `Deleting ${name}`;
      },
    }
  );
}

/**
 * @param {Status} agent
 * @param {number} current
 * @returns {Action | false}
 */
export function scale({ name, desired }, current) {
  const preview = previewer();
  const request = (/** @type {Values} */ { replicas }) => ({
    method: "POST",
    path: path`/agents/${name}/scale`,
    body: { replicas },
  });
  const isValid = (/** @type {Values} */ { replicas }) => Number.isInteger(replicas) && replicas >= 1 && replicas <= MAX_REPLICAS;
  const help = "Replicas that remain are not restarted. To run none, stop the agent.";
  return (
    desired !== "removed" && {
      label: "Scale",
      icon: "scale",
      title: `Scale ${name}`,
      fields: [
        { name: "replicas", label: "Replicas", type: "number", value: current, required: true, min: 1, max: MAX_REPLICAS, help },
      ],
      extra: (values) => isValid(values) && dryRunView(preview(asDryRun(request(values)))),
      command: ({ replicas }) => ["agent", "scale", name, replicas],
      request,
      done: (_, { replicas }) => `Scaling ${name} to ${plural(replicas, "replica")}`,
    }
  );
}

/**
 * @param {Agent} agent
 * @param {number} [generation] By default the manager chooses the last one that worked.
 * @returns {Action | false}
 */
export function rollBack({ name, desired, spec, generation: current }, generation) {
  const preview = previewer();
  const request = (/** @type {Values} */ { data }) => ({
    method: "POST",
    path: path`/agents/${name}/rollback`,
    body: { generation, restore_data: data || undefined },
  });
  const target = generation ? `generation ${generation}` : "the last generation that worked";
  return (
    desired !== "removed" &&
    current > 1 && {
      label: "Roll back",
      icon: "rollback",
      wide: true,
      title: `Roll back ${name}`,
      description: `The spec of ${target} becomes a new generation. The number of replicas does not change.`,
      fields: [{ name: "data", type: "checkbox", label: "Also restore its saved data, and restart all replicas together" }],
      extra: (values) =>
        dryRunView(preview(asDryRun(request(values))), ({ agent }) => agent && diffView(pretty(spec), pretty(agent.spec))),
      command: ({ data }) => ["agent", "rollback", name, option("--to", generation), data && "--restore-data"],
      request,
      done: (_, { data }) =>
        data
          ? `Requested a rollback of ${name} with its data. The Checkpoints and Events tabs show the result.`
          : `Rolling back ${name}`,
    }
  );
}

/**
 * A text field that suggests the containers that fit.
 * @param {Values} values
 * @param {import("./types.js").Verdict[]} verdicts
 * @param {string | null | undefined} source
 */
function destinationField(values, verdicts, source) {
  const oninput = (/** @type {any} */ event) => {
    values.to = event.target.value.trim();
  };
  const names = verdicts.filter(({ fits, container_name: name }) => fits && name !== source).map((one) => one.container_name);
  return h(
    "div.field",
    h("label", { for: "destination" }, "Destination"),
    h("input.input", { id: "destination", list: "destinations", placeholder: "Best available", autocomplete: "off", oninput }),
    h(
      "datalist",
      { id: "destinations" },
      names.map((value) => h("option", { key: value, value })),
    ),
    source && h("p.help", `The replica is now in ${source}.`),
  );
}

/**
 * @param {Agent} agent
 * @param {number} [ordinal] By default the first replica that runs.
 * @returns {Action | false}
 */
export function migrate({ name, replicas }, ordinal) {
  const preview = previewer();
  const first = replicas.find((replica) => replica.state === "running" && replica.ordinal === (ordinal ?? replica.ordinal));
  const sourceOf = (/** @type {Values} */ values) => replicas.find((one) => one.ordinal === values.replica)?.container_name;
  return (
    first !== undefined && {
      label: "Migrate",
      icon: "migrate",
      title: `Migrate a replica of ${name}`,
      description: "Moves the replica to another container, with its latest checkpoint.",
      fields: [
        { name: "replica", label: "Replica", type: "number", value: first.ordinal, required: true, min: 1, max: replicas.length },
      ],
      extra: (values) =>
        destinationField(values, preview({ path: path`/agents/${name}/explain` }).data?.items ?? [], sourceOf(values)),
      command: ({ replica, to }) => ["agent", "migrate", name, option("--replica", replica), option("--to", to)],
      request: ({ replica, to }) => ({ method: "POST", path: path`/agents/${name}/migrate`, body: { replica, to: to || null } }),
      done: (_, { replica }) => `Migrating ${name}/${replica}`,
    }
  );
}

/**
 * @param {string} id
 * @returns {Action}
 */
export function cancelMigration(id) {
  return {
    label: "Cancel migration",
    icon: "close",
    submit: "Keep the replica in place",
    description: "The replica stays in its container, and is restarted there if it was already stopped.",
    command: () => ["migration", "cancel", id],
    request: () => ({ method: "POST", path: path`/migrations/${id}/cancel` }),
    done: () => "Cancelling the migration",
  };
}
