// The page's modal dialog. The native element traps the focus, and restores it on close.
// Opening and closing do not wait for a frame: a key that is pressed meanwhile would go to the wrong element.

import { h, redrawNow } from "../core/dom.js";
import { iconButton } from "./text.js";

/**
 * @typedef {object} Dialog
 * @property {string} label
 * @property {() => import("../core/dom.js").Child} content
 * @property {string} [class]
 * @property {boolean} [light] A click outside closes it.
 * @property {() => void} [onClose]
 */

/** @type {Dialog & {id: number} | null} */
let current = null;
/** @type {HTMLDialogElement | null} */
let element = null;
let lastId = 0;

/** @param {Dialog} dialog */
export function openDialog(dialog) {
  closeDialog();
  current = { ...dialog, id: ++lastId };
  redrawNow();
}

export function closeDialog() {
  const closed = current;
  if (!closed) return;
  current = null;
  element?.close();
  element = null;
  closed.onClose?.();
  redrawNow();
}

export function isDialogOpen() {
  return current !== null;
}

/** @param {string} title */
export function dialogHeader(title) {
  return h("div.dialog-header", h("h2", title), iconButton("close", "Close dialog", { onclick: closeDialog }));
}

/** Renders the open dialog. Its element with `data-focus` gets the focus. */
export function dialogOutlet() {
  const dialog = current;
  if (!dialog) return null;
  const props = {
    key: dialog.id,
    class: dialog.class,
    "aria-label": dialog.label,
    ref(/** @type {HTMLDialogElement} */ created) {
      element = created;
      created.showModal();
      /** @type {HTMLElement | null} */ (created.querySelector("[data-focus]") ?? created.querySelector(".input"))?.focus();
    },
    onclose: () => current === dialog && closeDialog(),
    onclick: (/** @type {Event} */ event) => dialog.light && event.target === element && closeDialog(),
  };
  return h("dialog", props, dialog.content());
}
