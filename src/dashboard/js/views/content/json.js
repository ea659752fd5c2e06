// JSON whose numbers survive a round trip. `JSON.parse` alone rounds 64-bit integers, which are common as ids in payloads.

import { request } from "../../api/client.js";

/**
 * Parses JSON. A number that would be printed differently becomes an opaque value that `JSON.stringify` prints as written.
 * @param {string} text
 * @returns {any}
 */
export function parseExact(text) {
  const rawJson = Reflect.get(JSON, "rawJSON");
  /** @type {(key: string, value: unknown, context?: {source: string}) => unknown} */
  const revive = (_, value, context) =>
    typeof value === "number" && rawJson && context && context.source !== String(value) ? rawJson(context.source) : value;
  return JSON.parse(text, revive);
}

/**
 * Parses JSON that the user typed, and throws an error that can be shown.
 * @param {string} text
 */
export function parseInput(text) {
  try {
    return parseExact(text);
  } catch (error) {
    throw new Error(`The text is not valid JSON: ${/** @type {Error} */ (error).message}.`);
  }
}

/**
 * @param {string} path
 * @param {AbortSignal} [signal]
 */
export async function getExact(path, signal) {
  return parseExact(await (await request({ path, signal })).text());
}

/** @param {unknown} value */
export function pretty(value) {
  return JSON.stringify(value, null, 2);
}
