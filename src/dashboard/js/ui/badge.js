// States, shown as a shape, a colour and a word.

import { h } from "../core/dom.js";
import { words } from "../core/format.js";
import { icon } from "./icons.js";

/** @typedef {"ok" | "warn" | "bad" | "busy" | "idle" | "paused"} Tone */

const STATES = {
  ok: `running ready healthy connected steady done completed closed drained uncordoned undrained rollout_done migration_done
    emergency_resumed`,
  warn: `suspect unschedulable unhealthy cordoned drain_paused rollout_paused rollout_reverting rollout_reverted reverting
    reverted migration_undone undone interrupted dead_letters restarted run_skipped stalled warning`,
  bad: `lost failed crash_loop unreachable failing fenced cloned cut_off opened migration_failed data_lost full critical
    emergency_stopped`,
  busy: `pending assigned starting stopping candidate registered growing shrinking deleting draining waiting rolling
    migrating rollout_started migration_started`,
  paused: "paused sleeping",
};

const TONES = new Map(
  Object.entries(STATES).flatMap(([tone, states]) => states.split(/\s+/).map((state) => [state, /** @type {Tone} */ (tone)])),
);

/**
 * Returns the tone of a state or an event type. A state from a newer manager is neutral.
 * @param {string} state
 */
export function toneOf(state) {
  return TONES.get(state) ?? "idle";
}

/**
 * Returns each state with its count, worst first.
 * @param {Record<string, number>} states
 */
export function worstFirst(states) {
  const rank = (/** @type {string} */ state) => ["bad", "warn", "busy", "ok", "paused", "idle"].indexOf(toneOf(state));
  return Object.entries(states).sort(([a], [b]) => rank(a) - rank(b));
}

/**
 * @param {string} state
 * @param {{label?: string, tone?: Tone, title?: string}} [options]
 */
export function badge(state, { label = words(state), tone = toneOf(state), title } = {}) {
  return h("span.badge", { class: `tone-${tone}`, title }, icon(tone), label);
}

/**
 * The state of an agent or a replica. The API reports a sleeping one as stopped.
 * @param {{state: string, sleeping?: boolean}} status
 */
export function stateBadge({ state, sleeping }) {
  return badge(sleeping ? "sleeping" : state);
}
