// The latest messages on a topic, in a bounded buffer.

import { withQuery } from "../../api/client.js";
import { follow } from "../../api/stream.js";
import { parseExact } from "../content/json.js";

/** @typedef {{id: number, data: string, message?: import("./message.js").Message}} Entry */

export const MAX_MESSAGES = 200;

/**
 * Parses a message when it is first shown, so that those of a flood that are never shown cost little.
 * @param {Entry} entry
 * @returns {import("./message.js").Message}
 */
export function messageOf(entry) {
  const message = entry.message ?? parseExact(entry.data);
  entry.message = message;
  return message;
}

export class TopicWatch {
  /** @type {Entry[]} Oldest first. */
  entries = [];
  total = 0;
  /** @type {import("../content/stream-status.js").StreamState} */
  state = "connecting";
  /** @type {Error | undefined} */
  error;
  /** A watch cannot be resumed, so each reconnection may have missed messages. */
  connections = 0;

  #stream = new AbortController();

  /**
   * @param {string} topic
   * @param {AbortSignal} signal
   */
  constructor(topic, signal) {
    this.topic = topic;
    follow(withQuery("/hub/watch", { topic }), {
      signal: AbortSignal.any([signal, this.#stream.signal]),
      onState: (state, error) => Object.assign(this, { state, error, connections: this.connections + Number(state === "open") }),
      onMessage: ({ event, data }) => {
        if (event !== "message") return;
        if (this.entries.push({ id: ++this.total, data }) > MAX_MESSAGES) this.entries.shift();
      },
    });
  }

  close() {
    this.#stream.abort();
  }
}
