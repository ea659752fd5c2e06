// Server-sent events over `fetch`, because `EventSource` cannot send a token.

import { redraw } from "../core/dom.js";
import { ApiError, request } from "./client.js";

/** @typedef {{event: string, id: string, data: string}} StreamMessage */
/**
 * @typedef {object} FollowOptions
 * @property {AbortSignal} signal Ends the stream.
 * @property {(message: StreamMessage) => void} onMessage
 * @property {(state: "open" | "retrying" | "failed", error?: ApiError) => void} [onState] `failed` is final.
 * @property {string} [lastId]
 */

/** Managers write to an idle stream every 15 s, so a longer silence means that the connection is dead. */
const SILENCE_LIMIT = 40_000;
const MAX_BACKOFF = 5000;

/**
 * Follows a stream until the signal is aborted, and resumes it after the last message at whichever manager is current.
 * A hidden tab closes the stream, because a browser opens only six HTTP/1.1 connections to a host for all of its tabs.
 * @param {string} path
 * @param {FollowOptions} options
 */
export async function follow(path, { signal, onMessage, onState, lastId }) {
  /** @type {NonNullable<FollowOptions["onState"]>} */
  const report = (state, error) => {
    onState?.(state, error);
    redraw();
  };
  let backoff = 0;
  while (!signal.aborted) {
    if (document.hidden) {
      await pause(MAX_BACKOFF, signal);
      continue;
    }
    const attempt = new AbortController();
    const scope = AbortSignal.any([signal, attempt.signal]);
    document.addEventListener("visibilitychange", () => attempt.abort(), { signal: scope });
    const startedAt = performance.now();
    try {
      const headers = { Accept: "text/event-stream", ...(lastId ? { "Last-Event-ID": lastId } : {}) };
      const response = await request({ path, headers, signal: scope, stream: true });
      report("open");
      for await (const message of messages(response, attempt)) {
        if (signal.aborted) return;
        lastId = message.id || lastId;
        onMessage(message);
        redraw();
      }
      if (!scope.aborted) report("retrying");
    } catch (error) {
      if (error instanceof ApiError && !error.transient) return report("failed", error);
      if (error instanceof ApiError) report("retrying", error);
      else if (!scope.aborted) throw error;
    } finally {
      attempt.abort();
    }
    backoff = performance.now() - startedAt > MAX_BACKOFF ? 0 : Math.min(MAX_BACKOFF, backoff * 2 + 100);
    await pause(backoff, signal);
  }
}

/**
 * Waits for a time, or until the tab is shown or hidden.
 * @param {number} millis
 * @param {AbortSignal} signal
 */
async function pause(millis, signal) {
  const over = new AbortController();
  await new Promise((resolve) => {
    setTimeout(resolve, millis);
    document.addEventListener("visibilitychange", resolve, { signal: AbortSignal.any([signal, over.signal]) });
  });
  over.abort();
}

/**
 * Yields messages until the stream ends, breaks or falls silent.
 * @param {Response} response
 * @param {AbortController} attempt
 */
async function* messages(response, attempt) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let pending = "";
  while (reader) {
    const watchdog = setTimeout(() => attempt.abort(), SILENCE_LIMIT);
    const chunk = await reader.read().catch(() => null);
    clearTimeout(watchdog);
    if (!chunk || chunk.done) return;
    const blocks = (pending + chunk.value).split("\n\n");
    pending = blocks.pop() ?? "";
    yield* blocks.flatMap(parse);
  }
}

/**
 * @param {string} block
 * @returns {StreamMessage[]} Empty for a comment.
 */
function parse(block) {
  const message = { event: "message", id: "" };
  const data = [];
  for (const line of block.split("\n")) {
    const [, name, value] = /^(\w+): ?(.*)$/s.exec(line) ?? [];
    if (name === "data") data.push(value);
    else if (name === "event" || name === "id") message[name] = value;
  }
  return data.length ? [{ ...message, data: data.join("\n") }] : [];
}
