// The page's heartbeat. It polls the cluster's status, which needs no quorum, to notice a lost connection or a lost quorum.

import { get } from "../api/client.js";
import { connection, connectionState, managerOrigins, updateConnection } from "../api/connection.js";
import { Resource, refreshAll } from "../api/resource.js";
import { isScoped, ownNamespaces } from "../api/session.js";

/**
 * @typedef {object} Manager
 * @property {number} id
 * @property {string} api
 * @property {boolean} voter
 * @property {boolean} leader
 * @property {boolean} healthy
 * @property {string | null} reason
 * @property {number | null} applied
 * @property {string | null} release
 * @property {string | null} no_room
 */
/**
 * @typedef {object} Status
 * @property {number} answered_by
 * @property {number | null} leader
 * @property {number} term
 * @property {number} revision
 * @property {Manager[]} managers
 * @property {{every_seconds: number, destinations: import("../views/overview/backups.js").Destination[]}} [backups]
 */

const PERIOD = 1500;
const TIMEOUT = 4000;
const MAX_KNOWN_NAMESPACES = 100;

/**
 * @type {{status: Resource<Status> | null, stops: Resource<{items: any[]}> | null,
 *   namespaces: Resource<{items: {name: string}[], continue?: string | null}> | null}}
 */
export const cluster = { status: null, stops: null, namespaces: null };

/** Returns the names of the token's namespaces, or else of the first ones of the cluster. */
export function knownNamespaces() {
  return cluster.namespaces?.data?.items.map(({ name }) => name) ?? ownNamespaces();
}

/** @param {Status} status */
export function quorumOf({ leader, managers }) {
  const voters = managers.filter((manager) => manager.voter);
  const healthy = voters.filter((manager) => manager.healthy).length;
  const needed = Math.floor(voters.length / 2) + 1;
  return { voters: voters.length, healthy, needed, holds: leader !== null && healthy >= needed };
}

/**
 * Moves to a manager that has a quorum, if the current one is cut off from the majority.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<Status | null>}
 */
async function findMajority(path, signal) {
  const others = managerOrigins().filter((origin) => origin !== connection.origin);
  const probes = others.map(async (origin) => {
    const status = await get(path, { origin, signal, timeout: PERIOD });
    if (!quorumOf(status).holds) throw new Error("no quorum");
    return { origin, status };
  });
  const found = await Promise.any(probes).catch(() => null);
  if (found) updateConnection({ origin: found.origin });
  return found?.status ?? null;
}

/** @param {AbortSignal} signal */
export function watchCluster(signal) {
  let before = "live";
  /** @type {(path: string, signal: AbortSignal) => Promise<Status>} */
  const read = async (path, signal) => {
    if (connectionState() !== "live") before = connectionState();
    let status = await get(path, { signal, timeout: TIMEOUT });
    if (!quorumOf(status).holds) {
      updateConnection({ quorate: false });
      status = (await findMajority(path, signal)) ?? status;
    }
    updateConnection({ quorate: quorumOf(status).holds });
    // Requests that wait for a quorum, or that failed, would otherwise keep old data on the page.
    if (connectionState() !== before) refreshAll((resource) => resource !== cluster.status && resource.options.every > 0);
    before = connectionState();
    return status;
  };
  cluster.status = new Resource(() => "/cluster/status", signal, { every: PERIOD, read });
  cluster.stops = new Resource(() => (isScoped() ? null : "/emergency-stops"), signal, { every: 30_000 });
  const namespaces = isScoped() ? null : `/namespaces?limit=${MAX_KNOWN_NAMESPACES}`;
  cluster.namespaces = new Resource(() => namespaces, signal, { every: 30_000, events: false });
  cluster.status.sync();
  cluster.stops.sync();
  cluster.namespaces.sync();
}
