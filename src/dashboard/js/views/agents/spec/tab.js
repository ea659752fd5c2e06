// An agent's current spec.

import { can } from "../../../api/session.js";
import { h } from "../../../core/dom.js";
import { words } from "../../../core/format.js";
import { card, keyValues } from "../../../ui/layout.js";
import { copyButton, labelList, objectLink } from "../../../ui/text.js";
import { downloadButton } from "../../content/files.js";
import { pretty } from "../../content/json.js";
import { valueView } from "../../content/value.js";

const MAX_COMMAND_LENGTH = 300;

/**
 * @param {string} kind
 * @param {{name: string}[]} inputs
 */
function links(kind, inputs) {
  if (kind === "config" && !can("operator")) return inputs.map(({ name }) => name).join(", ");
  return h(
    "span.row",
    inputs.map(({ name }) => objectLink(kind, name)),
  );
}

/** @param {import("../types.js").Agent} agent */
function summary({ id, version, spec }) {
  return keyValues([
    ["Kind", words(spec.kind)],
    spec.image && ["Image", h("code", spec.image)],
    spec.image_digest && ["Image digest", h("code", spec.image_digest)],
    spec.command && ["Command", h("code", [spec.command, ...spec.args].join(" ").slice(0, MAX_COMMAND_LENGTH))],
    spec.bundles && ["Code", "Uploaded with quorate deploy"],
    ["Labels", labelList(spec.labels)],
    spec.configs.length && ["Configs", links("config", spec.configs)],
    spec.secrets.length && ["Secrets", links("secret", spec.secrets)],
    spec.subscribe.length && ["Subscribes to", h("code", spec.subscribe.join(", "))],
    ["Health check", spec.health?.kind ?? "None"],
    ["ID", h("code", id)],
    ["Version", version],
  ]);
}

/** @type {import("../types.js").Tab} */
export function specTab() {
  return (agent) => {
    const text = pretty(agent.spec);
    // A copy without its values would replace them with the placeholder when it is deployed.
    const isIncomplete = !can("operator") && Object.keys(agent.spec.env).length > 0;
    const actions = !isIncomplete && [
      copyButton(() => text, "Copy spec"),
      downloadButton("Download", `${agent.name}.json`, () => text),
    ];
    return h(
      "div.split",
      card(
        { title: `Generation ${agent.generation}`, actions },
        isIncomplete && h("p.help", "The values of environment variables are hidden from viewers."),
        valueView("Spec", text, { json: true }),
      ),
      card({ title: "Summary" }, summary(agent)),
    );
  };
}
