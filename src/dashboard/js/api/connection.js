// The manager that the page talks to, and the state of that connection.

import { redraw } from "../core/dom.js";
import { session } from "./session.js";

export const connection = {
  /** The origin of the current manager. */
  origin: location.origin,
  /** False from a request without a response until the next response. */
  reachable: true,
  /** False while the current manager has no leader or no majority. Reads are then stale. */
  quorate: true,
};

/** @returns {"live" | "lost" | "no-quorum"} */
export function connectionState() {
  if (!connection.reachable) return "lost";
  return connection.quorate ? "live" : "no-quorum";
}

/** @param {Partial<typeof connection>} change */
export function updateConnection(change) {
  Object.assign(connection, change);
  redraw();
}

/** Returns the origins that the page may use. Behind a relay or a load balancer, the managers reject its origin. */
export function managerOrigins() {
  const origins = session.identity?.manager_urls ?? [];
  return origins.includes(location.origin) || connection.origin !== location.origin ? origins : [location.origin];
}

/**
 * Moves on to the next manager, unless another request has already done so.
 * @param {string} failed
 */
export function failOver(failed) {
  if (failed !== connection.origin) return;
  const origins = managerOrigins();
  updateConnection({ reachable: false, origin: origins[(origins.indexOf(failed) + 1) % origins.length] ?? location.origin });
}
