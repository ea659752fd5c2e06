// Short messages about the outcome of an action.

import { h, redraw } from "../core/dom.js";
import { icon } from "./icons.js";

const LIFETIME = 6000;
const MAX_TOASTS = 3;

/** @type {{id: number, text: string, tone: string}[]} */
let shown = [];
let lastId = 0;

/**
 * @param {string} text
 * @param {import("./badge.js").Tone} [tone]
 */
export function toast(text, tone = "ok") {
  const id = ++lastId;
  shown = [...shown, { id, text, tone }].slice(-MAX_TOASTS);
  redraw();
  setTimeout(() => {
    shown = shown.filter((other) => other.id !== id);
    redraw();
  }, LIFETIME);
}

export function toasts() {
  const items = shown.map(({ id, text, tone }) =>
    h("div.toast", { key: id, class: `tone-${tone}` }, icon(tone), h("span", text)),
  );
  return h("div.toasts", { role: "status", "aria-atomic": false }, items);
}
