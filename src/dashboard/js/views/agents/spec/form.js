// The spec editor with its dry run, shared by "Deploy" and "Edit".
//
// The text is sent exactly as typed. So fields that this page does not know are kept, and the manager's line numbers are the
// editor's.

import { connection } from "../../../api/connection.js";
import { h } from "../../../core/dom.js";
import { openAction } from "../../../ui/action.js";
import { card, notice } from "../../../ui/layout.js";
import { reasonText } from "../../../ui/text.js";
import { diffView } from "../../content/diff-view.js";
import { downloadButton } from "../../content/files.js";
import { parseExact, pretty } from "../../content/json.js";
import { previewer } from "../../content/preview.js";
import { asDryRun } from "../actions.js";
import { dryRunView } from "../dry-run.js";
import { textEditor } from "./text-editor.js";

/** @typedef {import("../../../core/dom.js").Child} Child */
/**
 * @typedef {object} SpecForm
 * @property {{text: string}} draft
 * @property {import("../../../api/client.js").ApiRequest} target The method and path that take the spec.
 * @property {Record<string, unknown>} [current] The spec that would be replaced.
 * @property {string} submit
 * @property {boolean} [isBlocked]
 * @property {Child} [tools]
 * @property {(request: import("../../../api/client.js").ApiRequest, name: string) => import("../../../ui/action.js").Action} action
 */

/**
 * Finds a value that was copied from a viewer's screen, and would overwrite the real one.
 * @param {string} text
 * @param {any} current
 */
function hiddenValueProblem(text, current) {
  let env;
  try {
    env = parseExact(text).env ?? {};
  } catch {
    // The manager reports syntax errors, with their line.
    return null;
  }
  const name = Object.keys(env).find((key) => env[key] === "(hidden)" && current?.env[key] !== "(hidden)");
  const message = `\`env.${name}\` is \`(hidden)\`, the placeholder that viewers see. Enter the real value, or remove the variable.`;
  return name === undefined ? null : { message, line: text.split("\n").findIndex((line) => line.includes('"(hidden)"')) + 1 };
}

/**
 * @param {string} text
 * @param {import("../../../api/client.js").ApiError} [error]
 */
function managerProblem(text, error) {
  if (!error) return null;
  const isOtherFormat = error.code === "malformed_json" && !text.trimStart().startsWith("{");
  const hint = isOtherFormat ? ". This editor takes JSON; deploy TOML or YAML with `quorate agent deploy -f FILE`." : "";
  // The list of all fields would bury the suggestion that follows it.
  const message = error.message.includes("did you mean")
    ? error.message.replace(/, expected one of .*` at line/, " at line")
    : error.message;
  return { message: message + hint, line: error.problem.line };
}

/**
 * @param {SpecForm} form
 * @param {import("../../content/preview.js").Preview} preview
 */
function review({ current }, preview) {
  return dryRunView(preview, ({ agent }) => current && agent && diffView(pretty(current), pretty(agent.spec)));
}

/**
 * @param {SpecForm} form
 * @param {import("../../../api/client.js").ApiRequest} request
 * @param {string} name
 */
function confirm(form, request, name) {
  const [preview, { text }] = [previewer(), form.draft];
  openAction({
    ...form.action(request, name),
    wide: true,
    extra: () => [
      review(form, preview(asDryRun(request))),
      h(
        "div.row",
        downloadButton(`${name}.json`, `${name}.json`, () => text),
        h("span.help", "The file for the command below"),
      ),
    ],
  });
}

/** Returns the function that renders the editor. */
export function specForm() {
  const check = previewer();
  return (/** @type {SpecForm} */ form) => {
    const { draft, target, current, submit, isBlocked, tools } = form;
    const request = { ...target, raw: draft.text, contentType: "application/json" };
    const preview = check(asDryRun(request));
    const problem = hiddenValueProblem(draft.text, current) ?? managerProblem(draft.text, preview.error);
    const spec = !problem && !preview.pending && preview.data.agent.spec;
    const isReady = spec && !isBlocked && (!current || pretty(current) !== pretty(spec));
    const onChange = (/** @type {string} */ text) => {
      draft.text = text;
    };
    const reference = h("a", { href: `${connection.origin}/docs`, target: "_blank", rel: "noopener" }, "Field reference");
    return h(
      "div.halves",
      card(
        { title: ["Spec", h("span.tag", "JSON")], actions: [reference, tools], flush: true },
        textEditor({
          label: "Spec",
          text: draft.text,
          onChange,
          errorLine: problem?.line,
          errorId: problem ? "spec-error" : undefined,
        }),
      ),
      h(
        "div.sticky",
        card(
          {
            title: "Dry run",
            actions: h(
              "button.button.primary",
              { type: "button", disabled: !isReady, onclick: () => confirm(form, request, spec.name) },
              submit,
            ),
          },
          problem ? h("div", { id: "spec-error" }, notice("bad", reasonText(problem.message))) : review(form, preview),
          h("p.help", "The manager checks the spec as you type. Nothing changes until you confirm."),
        ),
      ),
    );
  };
}
