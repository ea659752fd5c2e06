// How the gateway's views show an exposed agent's properties.

import { h } from "../../core/dom.js";
import { micros } from "../../core/format.js";
import { copyButton, NONE } from "../../ui/text.js";

/** @type {Record<string, string>} */
const PROTOCOLS = { http: "HTTP", mcp: "MCP", "mcp-stdio": "MCP (stdio)", a2a: "A2A", webhook: "Webhook", keys: "Keys" };

/** @param {import("./types.js").ExposedAgent} agent */
export const protocolText = ({ protocol }) => PROTOCOLS[protocol] ?? protocol;

/** @param {import("./types.js").ExposedAgent} agent */
export const accessText = ({ auth }) => (auth === "none" ? "Public" : "Token");

/** @param {number | null} value */
export const latencyText = (value) => (value === null ? NONE : micros(value));

/**
 * A URL with a button that copies it. Only a web application's is a link.
 * @param {import("./types.js").ExposedAgent} agent
 * @param {string | null} url
 */
export function urlText({ protocol }, url) {
  if (url === null) return NONE;
  const text = h("code", url);
  const hasPage = protocol === "http" || protocol === "keys";
  const shown = hasPage ? h("a", { href: url, target: "_blank", rel: "noopener noreferrer" }, text) : text;
  return [shown, " ", copyButton(url, "Copy URL")];
}
