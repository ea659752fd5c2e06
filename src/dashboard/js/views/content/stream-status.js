// The state of a followed stream, as a badge.

import { badge } from "../../ui/badge.js";

/** @typedef {"connecting" | "open" | "retrying" | "failed" | "ended"} StreamState */

/** @type {Record<StreamState | "paused", {label: string, tone: import("../../ui/badge.js").Tone}>} */
const BADGES = {
  connecting: { label: "Connecting", tone: "busy" },
  open: { label: "Following", tone: "ok" },
  paused: { label: "Paused", tone: "paused" },
  retrying: { label: "Reconnecting", tone: "warn" },
  failed: { label: "Failed", tone: "bad" },
  ended: { label: "Ended", tone: "idle" },
};

/**
 * @param {StreamState} state
 * @param {boolean} isPaused
 */
export function streamBadge(state, isPaused) {
  return badge(state, BADGES[state === "open" && isPaused ? "paused" : state]);
}
