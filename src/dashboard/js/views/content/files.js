// Files on the user's computer: saving one, and choosing one in a form.

import { h } from "../../core/dom.js";
import { bytes } from "../../core/format.js";
import { icon } from "../../ui/icons.js";
import { iconButton } from "../../ui/text.js";

/** The browser needs the URL until it has started to write the file. */
const URL_LIFETIME = 60_000;

/**
 * Saves a file. Its type is always opaque, so that its URL cannot be opened as a page of this origin.
 * @param {string} name
 * @param {BlobPart} content
 */
export function saveFile(name, content) {
  const url = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), URL_LIFETIME);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {() => BlobPart} content
 */
export function downloadButton(label, name, content) {
  return h("button.button.small", { type: "button", onclick: () => saveFile(name, content()) }, icon("download"), label);
}

/**
 * A field that stores the chosen `File` in `values.file`.
 * @param {import("../../ui/form.js").Values} values
 * @param {string} label
 */
export function fileField(values, label) {
  const choose = (/** @type {File | undefined} */ file) => {
    values.file = file;
  };
  if (!values.file) {
    const onchange = (/** @type {any} */ event) => choose(event.target.files[0]);
    return h("label.file-field", h("span.muted", label), h("input", { type: "file", onchange }));
  }
  const remove = iconButton("close", "Remove file", { onclick: () => choose(undefined) });
  return h("div.row", icon("upload"), h("span.mono", values.file.name), h("span.muted", bytes(values.file.size)), remove);
}

/**
 * Returns the content, or throws if it is over the limit.
 * @param {Blob} content
 * @param {number} limit
 */
export function withinLimit(content, limit) {
  if (content.size <= limit) return content;
  throw new Error(`The value has ${bytes(content.size)}, and the limit is ${bytes(limit)}. Use a smaller one.`);
}

/** A longer text is not repeated in a command line. */
const MAX_INLINE = 200;

/**
 * Returns the arguments that pass a form's content to a command: a short text itself, or else a file.
 * @param {{text: string, file?: File}} content
 * @param {(text: string) => import("../../core/command.js").Argument} inline
 * @param {string} [fileOption]
 * @returns {import("../../core/command.js").Argument}
 */
export function contentArguments({ text, file }, inline, fileOption) {
  if (file) return [fileOption, `./${file.name}`];
  if (text === "") return [fileOption, "/dev/null"];
  return text.length <= MAX_INLINE && !text.includes("\n") ? inline(text) : [fileOption, "FILE"];
}
