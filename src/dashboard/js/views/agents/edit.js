// Edits an agent's spec, without overwriting a change that somebody else makes in the meantime.

import { ApiError, path, send } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { href, navigate, objectHref } from "../../core/router.js";
import { loaded, notice, pageHeader } from "../../ui/layout.js";
import { reasonText } from "../../ui/text.js";
import { toast } from "../../ui/toast.js";
import { getExact, parseExact, pretty } from "../content/json.js";
import { specForm } from "./spec/form.js";
import { merge } from "./spec/merge.js";

/** @typedef {import("./types.js").Agent} Agent */
/** @typedef {{base: Agent, text: string, conflicts: string[]}} Draft */

const MAX_ATTEMPTS = 5;

/** @type {Draft | null} The latest draft survives a visit to another view. */
let kept = null;

/**
 * @param {Agent} base
 * @param {Agent} [current]
 */
function hasSameSpec(base, current) {
  return current?.id === base.id && current.generation === base.generation;
}

/**
 * Sends the spec with `If-Match`. An agent's version also changes with the state of its replicas, which is not a conflict.
 * @param {import("../../api/client.js").ApiRequest} request
 * @param {Agent} base
 */
async function replaceSpec(request, base) {
  let { version } = base;
  for (let attempt = 1; ; attempt++) {
    try {
      return await send({ ...request, version });
    } catch (error) {
      if (!(error instanceof ApiError) || error.code !== "precondition_failed" || attempt === MAX_ATTEMPTS) throw error;
      if (!hasSameSpec(base, error.problem.current)) {
        throw new Error(
          "Nothing was changed, because the spec has changed since you started. Close this dialog to merge your edits.",
        );
      }
      version = error.problem.current.version;
    }
  }
}

/**
 * @param {Draft} draft
 * @param {Agent} current
 */
function rebase(draft, current) {
  try {
    const { value, conflicts } = merge(draft.base.spec, parseExact(draft.text), current.spec);
    Object.assign(draft, { base: current, text: pretty(value), conflicts });
  } catch {
    toast("The draft is not valid JSON. Correct it, and merge again.", "warn");
  }
}

/**
 * @param {Draft} draft
 * @param {Agent} current
 */
function conflictNotice(draft, current) {
  if (hasSameSpec(draft.base, current)) {
    const fields = draft.conflicts.map((field) => `\`${field}\``).join(", ");
    return fields && notice("warn", reasonText(`Both edits changed ${fields}. The draft has your values; check the diff.`));
  }
  const text = `The spec changed while you were editing generation ${draft.base.generation}. It is now generation ${current.generation}.`;
  const button = h("button.button.small", { type: "button", onclick: () => rebase(draft, current) }, "Merge my edits");
  return notice("warn", h("div.row", h("span.spacer", text), button));
}

/**
 * @param {Agent} base
 * @returns {import("./spec/form.js").SpecForm["action"]}
 */
function update(base) {
  return (request, name) => ({
    label: "Apply",
    title: `Update ${name}`,
    command: () => ["agent", "deploy", "-f", `${name}.json`, "--reset", "--if-version", base.version],
    run: () => replaceSpec(request, base),
    done() {
      kept = null;
      navigate(objectHref("agent", name));
      return `Updated ${name}`;
    },
  });
}

/**
 * @param {Agent} agent
 * @returns {Draft}
 */
function newDraft(agent) {
  return { base: agent, text: pretty(agent.spec), conflicts: [] };
}

/** @type {import("../../core/page.js").View} */
export default function editView(page) {
  const agentPath = path`/agents/${page.params.name}`;
  const agent = page.live(() => agentPath, { read: getExact });
  const form = specForm();
  /** @type {Draft | undefined} */
  let draft;
  const discard = () => {
    kept = null;
  };
  const content = (/** @type {Agent} */ current) => {
    if (!draft) {
      draft = kept?.base.id === current.id && kept.text !== pretty(kept.base.spec) ? kept : newDraft(current);
      kept = draft;
    }
    const isCurrent = hasSameSpec(draft.base, current);
    if (isCurrent) draft.base = current;
    const agentHref = objectHref("agent", current.name);
    const crumbs = [
      ["Agents", href("/agents")],
      [current.name, agentHref],
    ];
    return [
      pageHeader({ title: "Edit", crumbs, actions: h("a.button", { href: agentHref, onclick: discard }, "Discard") }),
      conflictNotice(draft, current),
      form({
        draft,
        target: { method: "PUT", path: agentPath },
        current: draft.base.spec,
        submit: "Apply",
        isBlocked: !isCurrent,
        action: update(draft.base),
      }),
    ];
  };
  return () => loaded(agent, content);
}
