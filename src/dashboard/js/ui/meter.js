// Horizontal bars: usage, progress, and the share of each state.

import { h } from "../core/dom.js";
import { count, percent, words } from "../core/format.js";
import { toneOf, worstFirst } from "./badge.js";

/** @typedef {{value: number, max: number, label: string, text?: string, tone?: string}} Bar */
/** @typedef {{total: number, states: Record<string, number>}} Counts */

/**
 * @param {string} role
 * @param {Bar} bar
 */
function bar(role, { value, max, label, text, tone }) {
  const share = max > 0 ? Math.min(1, value / max) : 0;
  const shown = text ?? percent(share);
  const aria = { role, "aria-label": label, "aria-valuenow": Math.round(share * 100), "aria-valuetext": shown || null };
  return h(
    "span.meter",
    { class: `tone-${tone ?? "info"}` },
    h("span.track", aria, h("span", { style: { width: `${share * 100}%` } })),
    shown && h("span.meter-text", shown),
  );
}

/**
 * Shows how much of a limit is in use.
 * @param {Bar} usage
 */
export function meter(usage) {
  return bar("meter", { tone: usage.max > 0 && usage.value >= 0.9 * usage.max ? "warn" : "info", ...usage });
}

/** @param {Bar} work */
export function progress(work) {
  return bar("progressbar", work);
}

/**
 * Returns the states that occur, with their counts.
 * @param {Counts} counts
 */
export function presentStates(counts) {
  return worstFirst(counts.states).filter(([, number]) => number > 0);
}

/** @param {Counts} counts */
export function describeStates(counts) {
  const parts = presentStates(counts).map(([state, number]) => `${count(number)} ${words(state).toLowerCase()}`);
  return parts.join(", ") || "none";
}

/**
 * Shows the share of each state. The same counts must be next to it as text.
 * @param {Counts} counts
 */
export function stateBar(counts) {
  const parts = presentStates(counts).map(([state, number]) =>
    h("span", { key: state, class: `tone-${toneOf(state)}`, style: { "flex-grow": number } }),
  );
  return h("span.state-bar", { "aria-hidden": true }, parts);
}
