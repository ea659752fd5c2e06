// One config and its value.

import { path, request } from "../../api/client.js";
import { can } from "../../api/session.js";
import { h } from "../../core/dom.js";
import { bytes } from "../../core/format.js";
import { href } from "../../core/router.js";
import { actionButton } from "../../ui/action.js";
import { card, empty, keyValues, loaded, pageHeader } from "../../ui/layout.js";
import { commandLine, copyButton } from "../../ui/text.js";
import { downloadButton } from "../content/files.js";
import { decodeText, valueView } from "../content/value.js";
import { deleteConfig, editConfig } from "./config-actions.js";

/** @typedef {import("./config-actions.js").Config} Config */

/**
 * @param {string} name
 * @param {Response} response
 * @returns {Promise<Config>}
 */
async function configOf(name, response) {
  const data = new Uint8Array(await response.arrayBuffer());
  const version = Number(response.headers.get("ETag")?.replace(/\D/g, ""));
  return { name, version, contentType: response.headers.get("Content-Type") ?? "", data, text: decodeText(data) };
}

/** @param {Config} config */
function panels({ name, version, contentType, data, text }) {
  const actions = [text !== null && copyButton(() => text, "Copy value"), downloadButton("Download", name, () => data)];
  const value = data.length
    ? valueView("Value", text ?? data, { json: contentType.includes("json") })
    : h("p.muted", "The value is empty.");
  const facts = keyValues([
    ["Content type", h("code", contentType)],
    ["Size", bytes(data.length)],
    ["Version", version],
  ]);
  return h(
    "div.split",
    card({ title: "Value", actions }, value),
    card({ title: "Details" }, facts, commandLine(["config", "get", name])),
  );
}

/** @type {import("../../core/page.js").View} */
export default function configView(page) {
  const { name } = page.params;
  const crumbs = [["Configs", href("/configs")]];
  if (!can("operator")) {
    const hidden = empty({
      icon: "secret",
      title: "The value is hidden",
      text: "Reading a config's value needs the operator role.",
    });
    return () => [pageHeader({ title: name, crumbs }), card({}, hidden)];
  }
  const config = page.live(() => path`/configs/${name}`, {
    read: async (path, signal) => configOf(name, await request({ path, signal })),
  });
  return () =>
    loaded(config, (current) => [
      pageHeader({ title: name, crumbs, actions: [actionButton(editConfig(current)), actionButton(deleteConfig(current))] }),
      panels(current),
    ]);
}
