// Requests to the API. Paths are relative to `/api/v1`.
//
// A read is retried at the other managers, and becomes a stale read without a quorum. A write is never repeated here: without
// a definite answer, its outcome is reported as unknown.

import { withQuery } from "../core/router.js";
import { connection, failOver, managerOrigins, updateConnection } from "./connection.js";
import { session, setSession } from "./session.js";

export { withQuery };

/**
 * @typedef {object} ApiRequest
 * @property {string} path
 * @property {string} [method]
 * @property {unknown} [body] Sent as JSON.
 * @property {BodyInit} [raw] Sent as it is.
 * @property {string} [contentType]
 * @property {number | string | null} [version] The expected version of the object (`If-Match`).
 * @property {Record<string, string>} [headers]
 * @property {string | null} [key] The idempotency key of a write: random by default, none if null.
 * @property {string | null} [token] Replaces the session's token.
 * @property {string} [origin] Asks this manager only, and leaves the connection's state alone.
 * @property {number} [timeout] Milliseconds until the response is complete.
 * @property {boolean} [stream] Limits only the wait for the response's headers.
 * @property {AbortSignal} [signal]
 */

const READ_TIMEOUT = 10_000;
const WRITE_TIMEOUT = 30_000;

/** Dispatches `write` after each write that may have changed something. */
export const clientEvents = new EventTarget();

export class ApiError extends Error {
  /**
   * @param {number} status 0 if there was no response.
   * @param {Record<string, any>} problem The body of the response.
   * @param {boolean} isWrite
   */
  constructor(status, problem, isWrite) {
    super(problem.detail ?? problem.title ?? `The manager responded with status ${status}.`);
    this.status = status;
    this.problem = problem;
    /** @type {string} */
    this.code = problem.code ?? "no_response";
    /** Whether the request may have taken effect. */
    this.unknown = isWrite && [0, 500, 504].includes(status);
    /** Whether the same request may succeed later. */
    this.transient = status === 0 || status === 429 || status >= 500;
  }
}

/**
 * A template tag that encodes each value as one segment of a path.
 * @param {TemplateStringsArray} parts
 * @param {(string | number)[]} values
 */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/** `crypto.randomUUID` is missing on plain HTTP. */
export function randomKey() {
  return [...crypto.getRandomValues(new Uint32Array(4))].map((part) => part.toString(36)).join("-");
}

/**
 * @param {ApiRequest} options
 * @param {string | null | undefined} token
 */
function headersOf({ method = "GET", body, contentType, version, key, headers }, token) {
  const all = new Headers(headers);
  if (token) all.set("Authorization", `Bearer ${token}`);
  if (contentType || body !== undefined) all.set("Content-Type", contentType ?? "application/json");
  if (version !== undefined && version !== null) all.set("If-Match", `"${String(version).replaceAll('"', "")}"`);
  if (method !== "GET" && key !== null) all.set("Idempotency-Key", key ?? randomKey());
  return all;
}

/**
 * Returns the complete response, or null if none arrived in time.
 * @param {string} origin
 * @param {ApiRequest} options
 * @param {Headers} headers
 */
async function exchange(origin, options, headers) {
  const { method = "GET", timeout = method === "GET" ? READ_TIMEOUT : WRITE_TIMEOUT } = options;
  const deadline = new AbortController();
  const timer = setTimeout(() => deadline.abort(), timeout);
  try {
    const response = await fetch(`${origin}/api/v1${options.path}`, {
      method,
      headers,
      body: options.body === undefined ? options.raw : JSON.stringify(options.body),
      credentials: "omit",
      signal: AbortSignal.any([deadline.signal, ...(options.signal ? [options.signal] : [])]),
    });
    if (!response.ok || !options.stream) await response.clone().blob();
    return response;
  } catch {
    options.signal?.throwIfAborted();
    return null;
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Sends a request once.
 * @param {ApiRequest} options
 */
async function attempt(options) {
  const origin = options.origin ?? connection.origin;
  const token = options.token === undefined ? session.identity?.token : options.token;
  const response = await exchange(origin, options, headersOf(options, token));
  const problem = response?.ok ? null : await response?.json().catch(() => null);
  // A server error without a problem document comes from a proxy in front of the manager.
  const isSilent = !response || (response.status >= 500 && !problem?.code);
  if (!options.origin) {
    if (isSilent || problem?.code === "stopping") failOver(origin);
    else if (origin === connection.origin) updateConnection({ reachable: true });
  }
  if (response?.ok) return response;
  const isWrite = (options.method ?? "GET") !== "GET";
  if (isSilent) throw new ApiError(0, { detail: `The manager at ${new URL(origin).host} did not respond.` }, isWrite);
  if (response.status === 401 && !options.origin && token && token === session.identity?.token) {
    const cause = problem?.code === "token_expired" ? "has expired" : "is no longer valid";
    setSession(null, `Your session ${cause}. Sign in again to continue.`);
  }
  throw new ApiError(response.status, problem ?? {}, isWrite);
}

/**
 * Reads from the current manager, from its local state if it has no quorum.
 * @param {ApiRequest} options
 */
async function readWithFallback(options) {
  if (connection.quorate) {
    try {
      return await attempt(options);
    } catch (error) {
      if (!(error instanceof ApiError) || error.code !== "no_quorum") throw error;
      updateConnection({ quorate: false });
    }
  }
  try {
    return await attempt({ ...options, path: withQuery(options.path, { consistency: "stale" }) });
  } catch (error) {
    // Endpoints that do not read the replicated state have no such parameter.
    if (error instanceof ApiError && error.code === "invalid_parameter") return attempt(options);
    throw error;
  }
}

/**
 * Returns a successful response, or throws an `ApiError`.
 * @param {ApiRequest} options
 * @returns {Promise<Response>}
 */
export async function request(options) {
  if (options.origin) return attempt(options);
  if ((options.method ?? "GET") !== "GET") {
    return attempt(options).finally(() => clientEvents.dispatchEvent(new Event("write")));
  }
  for (let left = managerOrigins().length - 1; ; left--) {
    try {
      return await readWithFallback(options);
    } catch (error) {
      const isGone = error instanceof ApiError && (error.status === 0 || error.code === "stopping");
      if (!isGone || left <= 0) throw error;
    }
  }
}

/**
 * Returns the JSON of the response, or null if it has no body.
 * @param {ApiRequest} options
 * @returns {Promise<any>}
 */
export async function send(options) {
  const text = await (await request(options)).text();
  return text ? JSON.parse(text) : null;
}

/**
 * @param {string} path
 * @param {Omit<ApiRequest, "path">} [options]
 */
export function get(path, options) {
  return send({ ...options, path });
}

/**
 * Opens a WebSocket. Browsers cannot set its headers, so the token is sent as a subprotocol.
 * @param {string} path
 */
export function openSocket(path) {
  const url = `${connection.origin.replace(/^http/, "ws")}/api/v1${path}`;
  return new WebSocket(url, ["quorate", `quorate.bearer.${session.identity?.token}`]);
}
