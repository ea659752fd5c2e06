// A message: its addresses, a line of its payload, and its details.

import { h } from "../../core/dom.js";
import { bytes, dateTime } from "../../core/format.js";
import { keyValues } from "../../ui/layout.js";
import { copyButton, objectLink } from "../../ui/text.js";
import { downloadButton } from "../content/files.js";
import { pretty } from "../content/json.js";
import { valueView } from "../content/value.js";

/**
 * @typedef {{number: number, id: string, from: string, to: string, kind: string, at: number, bytes: number, priority: string,
 *   transient: boolean, text?: string, json?: unknown, base64?: string, headers?: Record<string, string>, key?: string,
 *   traceparent?: string}} Message
 * @typedef {{content: string | Uint8Array<ArrayBuffer>, extension: string}} Payload
 */

const SUMMARY_LENGTH = 200;

/**
 * Links the address of an agent, a replica or a key to the agent. Other addresses are text.
 * @param {string} address
 */
export function addressView(address) {
  const name = /^([a-z0-9._-]+)(\/\d+$|@|$)/.exec(address)?.[1];
  return name && name !== "cluster" && name !== "all" ? objectLink("agent", name, address) : address;
}

/**
 * Caches a function of a message. Payloads can have megabytes, and the page is redrawn often.
 * @template T
 * @param {(message: Message) => T} compute
 */
function cached(compute) {
  /** @type {WeakMap<Message, T>} */
  const results = new WeakMap();
  return (/** @type {Message} */ message) => {
    if (!results.has(message)) results.set(message, compute(message));
    return /** @type {T} */ (results.get(message));
  };
}

/** @type {(message: Message) => Payload | null} */
const payloadOf = cached(({ text, json, base64 }) => {
  if (text !== undefined) return { content: text, extension: "txt" };
  if (json !== undefined) return { content: pretty(json), extension: "json" };
  if (base64 === undefined) return null;
  const binary = atob(base64);
  return { content: new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index)), extension: "bin" };
});

/** The start of the payload on one line. */
export const payloadSummary = cached(({ text, json, base64, bytes: size }) => {
  const content = text ?? JSON.stringify(json);
  if (content) return h("code", content.slice(0, SUMMARY_LENGTH));
  if (!size) return h("span.muted", "No payload");
  return h("span.muted", `${base64 === undefined ? "Large payload" : "Binary"}, ${bytes(size)}`);
});

/** @param {Message} message */
function payloadView(message) {
  const payload = payloadOf(message);
  if (!message.bytes) return h("p.muted", "This message has no payload.");
  if (!payload) return h("p.muted", `The payload has ${bytes(message.bytes)}. A live view omits payloads over 64 KiB.`);
  const { content, extension } = payload;
  return [
    h(
      "div.row",
      h("h3", "Payload"),
      h("span.muted.spacer", `${{ txt: "Text", json: "JSON", bin: "Binary" }[extension]}, ${bytes(message.bytes)}`),
      typeof content === "string" && copyButton(() => content, "Copy payload"),
      downloadButton("Download", `message-${message.number}.${extension}`, () => content),
    ),
    valueView("Payload", content, { json: extension === "json" }),
  ];
}

/**
 * @param {Message} message
 * @param {{facts?: Parameters<typeof keyValues>[0], payload?: import("../../core/dom.js").Child}} [options]
 *   Further facts, and a replacement for the payload.
 */
export function messageView(message, { facts = [], payload = payloadView(message) } = {}) {
  const { from, to, at, id, kind, key, priority, transient, headers = {}, traceparent } = message;
  return h(
    "div.stack",
    keyValues([
      ...facts,
      ["From", addressView(from)],
      ["To", addressView(to)],
      ["Sent", dateTime(at)],
      ["ID", [h("code", id), " ", h("span.tag", kind), transient && [" ", h("span.tag", "transient")]]],
      key && ["Key", h("code", key)],
      priority !== "normal" && ["Priority", priority],
      traceparent && ["Trace", h("code", traceparent)],
      ...Object.entries(headers).map(([name, value]) => [h("code", name), h("code", value)]),
    ]),
    payload,
  );
}
