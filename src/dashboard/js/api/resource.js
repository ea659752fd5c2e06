// API responses that stay current: they are read again after cluster events, after writes, and by polling.

import { redraw } from "../core/dom.js";
import { ApiError, clientEvents, get } from "./client.js";
import { connection } from "./connection.js";
import { session } from "./session.js";
import { follow } from "./stream.js";

/**
 * @template T
 * @typedef {object} ResourceOptions
 * @property {number} [every] The polling period in milliseconds, 5,000 by default; 0 disables polling.
 * @property {boolean} [events] Whether cluster events and writes cause a refresh; true by default.
 * @property {(path: string, signal: AbortSignal) => Promise<T>} [read] Replaces the JSON request.
 */

/** The shortest time between refreshes that events cause. */
const EVENT_THROTTLE = 700;
/** A path that changes again this soon, as it does while the user types, is requested after a pause. */
const TYPING_PAUSE = 150;
const RETRY_DELAY = 2000;
const RECENT_LIMIT = 32;
const RECENT_AGE = 10_000;

/** @type {Set<Resource<any>>} */
const active = new Set();

/**
 * The latest responses, so that switching between the tabs of an object does not blank its header.
 * @type {Map<string, {data: any, at: number}>}
 */
const recent = new Map();

/** @template T */
export class Resource {
  /** @type {T | undefined} The last response. It is kept while refreshes fail with a transient error. */
  data;
  /** @type {ApiError | undefined} */
  error;
  /** Whether the first response for the current path is outstanding. */
  loading = false;
  /** @type {number | undefined} When the data was last read with a quorum. */
  currentAt;

  /** @type {string | null} */
  #path = null;
  #changedAt = -Infinity;
  /** @type {AbortController | null} */
  #running = null;
  #isOutdated = false;
  #timer = 0;
  #pathOf;
  #signal;

  /**
   * @param {() => string | null | undefined} pathOf
   * @param {AbortSignal} signal
   * @param {ResourceOptions<T>} options
   */
  constructor(pathOf, signal, { every = 5000, events = true, read }) {
    this.#pathOf = pathOf;
    this.#signal = signal;
    this.options = { every, events, read };
    active.add(this);
    signal.addEventListener("abort", () => {
      active.delete(this);
      this.#cancel();
    });
  }

  /** Starts a request if the path has changed. */
  sync() {
    if (this.#signal.aborted) return;
    const path = this.#pathOf() ?? null;
    if (path === this.#path) return;
    this.#cancel();
    this.#path = path;
    this.loading = path !== null;
    this.error = undefined;
    const known = path === null || this.options.read ? undefined : recent.get(path);
    if (known && Date.now() - known.at < RECENT_AGE) this.data = known.data;
    if (path === null) this.data = undefined;
    const isTyping = performance.now() - this.#changedAt < 2 * TYPING_PAUSE;
    this.#changedAt = performance.now();
    if (isTyping) this.#timer = setTimeout(() => this.refresh(), TYPING_PAUSE);
    else this.refresh();
  }

  /** Reads the data again. At most one request is in progress; a call during it causes one more. */
  async refresh() {
    const path = this.#path;
    this.#isOutdated = this.#running !== null;
    if (path === null || this.#running || this.#signal.aborted) return;
    clearTimeout(this.#timer);
    this.#running = new AbortController();
    const { signal } = this.#running;
    try {
      const data = await (this.options.read?.(path, signal) ?? get(path, { signal }));
      if (signal.aborted) return;
      this.#accept(path, data);
    } catch (error) {
      if (signal.aborted) return;
      this.#reject(path, error instanceof ApiError ? error : new ApiError(0, { detail: String(error) }, false));
    }
    this.#running = null;
    this.loading = false;
    redraw();
    const delay = this.error?.transient ? RETRY_DELAY : this.options.every;
    if (this.#isOutdated) this.refresh();
    else if (delay) this.#timer = setTimeout(() => document.hidden || this.refresh(), delay);
  }

  /**
   * @param {string} path
   * @param {T} data
   */
  #accept(path, data) {
    this.data = data;
    this.error = undefined;
    if (connection.quorate) this.currentAt = Date.now();
    if (this.options.read) return;
    recent.delete(path);
    recent.set(path, { data, at: Date.now() });
    if (recent.size > RECENT_LIMIT) recent.delete([...recent.keys()][0]);
  }

  /**
   * @param {string} path
   * @param {ApiError} error
   */
  #reject(path, error) {
    this.error = error;
    recent.delete(path);
    if (error.transient && !this.loading) return;
    this.data = undefined;
    this.currentAt = undefined;
  }

  #cancel() {
    clearTimeout(this.#timer);
    this.#running?.abort();
    this.#running = null;
  }
}

/** @param {(resource: Resource<any>) => boolean} [isWanted] */
export function refreshAll(isWanted = (resource) => resource.options.events) {
  for (const resource of active) if (isWanted(resource)) resource.refresh();
}

/**
 * Refreshes the open resources when the cluster changes, until the signal is aborted.
 * @param {AbortSignal} signal
 */
export function refreshOnEvents(signal) {
  let timer = 0;
  let refreshedAt = 0;
  const schedule = () => {
    if (timer) return;
    timer = setTimeout(
      () => {
        timer = 0;
        refreshedAt = performance.now();
        refreshAll();
      },
      Math.max(50, refreshedAt + EVENT_THROTTLE - performance.now()),
    );
  };
  const watch = () =>
    follow("/events?watch=true&consistency=stale", {
      signal,
      onMessage: ({ event }) => event === "bookmark" || schedule(),
      onState(state) {
        schedule();
        // The position is no longer retained. Events only trigger reads, so starting from the present loses nothing.
        if (state === "failed") setTimeout(watch, RETRY_DELAY);
      },
    });
  watch();
  const resume = () => document.hidden || refreshAll(({ options, error }) => options.every > 0 || Boolean(error));
  document.addEventListener("visibilitychange", resume, { signal });
}

clientEvents.addEventListener("write", () => {
  recent.clear();
  refreshAll();
});
session.events.addEventListener("change", () => recent.clear());
