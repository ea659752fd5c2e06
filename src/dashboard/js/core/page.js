// The context of an open view. Leaving the view cancels its requests and streams.

import { Resource } from "../api/resource.js";
import { hrefWith, navigate } from "./router.js";

/**
 * A view is set up once for each path, and returns the function that renders it.
 * @typedef {(page: Page) => () => import("./dom.js").Child} View
 */

export class Page {
  #controller = new AbortController();
  /** @type {Resource<any>[]} */
  #resources = [];
  #query = new URLSearchParams(location.search);

  /** @param {Record<string, string>} params The parameters in the route's pattern. */
  constructor(params) {
    this.params = params;
    this.signal = this.#controller.signal;
  }

  /** The query of the view's URL. */
  get query() {
    if (!this.signal.aborted) this.#query = new URLSearchParams(location.search);
    return this.#query;
  }

  /** Whether a resource is waiting for the first response for its path. */
  get loading() {
    return this.#resources.some((resource) => resource.loading);
  }

  /** The time at which the oldest data on the page was current, if there is any. */
  get currentAt() {
    const times = this.#resources.flatMap((resource) => resource.currentAt ?? []);
    return times.length ? Math.min(...times) : undefined;
  }

  /**
   * @param {import("./router.js").Query} query
   * @param {{push?: boolean}} [options] `push` adds an entry to the browser's history.
   */
  setQuery(query, { push = false } = {}) {
    navigate(hrefWith(query), { replace: !push });
  }

  /**
   * Keeps the response of an API path current while the view is open.
   * @template [T=any]
   * @param {() => string | null | undefined} path Evaluated before and after each render; nothing is requested while it is null.
   * @param {import("../api/resource.js").ResourceOptions<T>} [options]
   * @returns {Resource<T>}
   */
  live(path, options = {}) {
    const resource = new Resource(path, this.signal, options);
    this.#resources.push(resource);
    return resource;
  }

  /** Requests the resources whose paths have changed. */
  sync() {
    for (const resource of this.#resources) resource.sync();
  }

  close() {
    this.#controller.abort();
  }
}
