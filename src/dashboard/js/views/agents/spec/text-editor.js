// A plain text area with line numbers. Tab moves the focus, as it does everywhere else.

import { h } from "../../../core/dom.js";

/** Keeps the indentation of the current line on Enter. */
function indentNewLine(/** @type {KeyboardEvent} */ event) {
  if (event.key !== "Enter" || event.isComposing) return;
  const { value, selectionStart } = /** @type {HTMLTextAreaElement} */ (event.target);
  const line = value.slice(0, selectionStart).split("\n").at(-1) ?? "";
  const indent = line.slice(0, line.length - line.trimStart().length) + (/[{[]$/.test(line) ? "  " : "");
  // Unlike `setRangeText`, this keeps the undo history.
  if (document.execCommand("insertText", false, `\n${indent}`)) event.preventDefault();
}

/** The lines beyond this have no number. A spec within the API's limits has fewer. */
const MAX_NUMBERED = 3000;

/**
 * @param {{label: string, text: string, onChange: (text: string) => void, errorLine?: number, errorId?: string}} options
 */
export function textEditor({ label, text, onChange, errorLine, errorId }) {
  const rows = text.split("\n").length;
  const numbers = Array.from({ length: Math.min(rows, MAX_NUMBERED) }, (_, index) =>
    h("div", { class: index + 1 === errorLine && "invalid" }, index + 1),
  );
  return h(
    "div.editor",
    h("div.gutter", { "aria-hidden": true }, numbers),
    h("textarea", {
      "aria-label": label,
      "aria-invalid": Boolean(errorId),
      "aria-describedby": errorId,
      value: text,
      rows: rows + 1,
      wrap: "off",
      spellcheck: "false",
      autocapitalize: "off",
      autocomplete: "off",
      oninput: (/** @type {any} */ event) => onChange(event.target.value),
      onkeydown: indentNewLine,
    }),
  );
}
