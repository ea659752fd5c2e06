// Draws the frames of a terminal. The manager emulates it, and sends rows of styled text.

import { h, render } from "../../../core/dom.js";

/**
 * @typedef {{text: string, width: number, fg?: number | string, bg?: number | string} & Partial<Record<Flag, boolean>>} Run
 * @typedef {"bold" | "faint" | "italic" | "underline" | "strikethrough" | "inverse"} Flag
 */
/**
 * @typedef {object} Frame
 * @property {number} rows
 * @property {{row: number, column: number, visible: boolean}} cursor
 * @property {{row: number, runs: Run[]}[]} changed
 * @property {Run[][]} scrolled
 * @property {number} skipped
 * @property {boolean} clear_scrollback
 * @property {boolean} application_cursor_keys
 * @property {boolean} bracketed_paste
 */

const MAX_SCROLLBACK = 2000;

/** @type {Flag[]} */
const STYLES = ["bold", "faint", "italic", "underline", "strikethrough"];

/** The 16 basic colours, chosen for the terminal's dark background. */
const BASIC_COLOURS = `#1d1f25 #ff7b80 #55cc8a #edb550 #72a4ff #d291f5 #4fd0d6 #d5d7de
  #8b8f9c #ffa3a6 #86e5ae #f7d284 #a0c2ff #e4b6fb #8be6ea #ffffff`.split(/\s+/);

/**
 * Returns the CSS colour for an index into xterm's palette, or for `#rrggbb`.
 * @param {number | string | undefined} colour
 */
function cssColour(colour) {
  if (typeof colour !== "number") return colour;
  if (colour < 16) return BASIC_COLOURS[colour];
  const cube = [36, 6, 1].map((unit) => Math.floor((colour - 16) / unit) % 6).map((level) => level && 55 + 40 * level);
  return `rgb(${(colour < 232 ? cube : Array(3).fill(8 + 10 * (colour - 232))).join(" ")})`;
}

/** @param {Run} run */
function runView(run) {
  const [front, back] = [cssColour(run.fg), cssColour(run.bg)];
  const [color, background] = run.inverse ? [back ?? "var(--screen)", front ?? "var(--ink)"] : [front, back];
  const style = { width: `${run.width}ch`, color, "background-color": background };
  return h("span", { class: STYLES.filter((flag) => run[flag]).join(" "), style }, run.text);
}

/** @param {import("../../../core/dom.js").Child} content */
function newLine(content) {
  const line = document.createElement("div");
  render(line, content);
  return line;
}

export class Screen {
  #scrollback = document.createElement("div");
  #rows = document.createElement("div");

  /** @param {HTMLElement} viewport The scrolling element, which also receives the cursor's position as CSS variables. */
  constructor(viewport) {
    this.viewport = viewport;
    viewport.querySelector(".lines")?.replaceChildren(this.#scrollback, this.#rows);
  }

  /** The number of rows and columns that fit. */
  size() {
    const cell = /** @type {Element} */ (this.viewport.querySelector(".caret")).getBoundingClientRect();
    return {
      rows: Math.floor(this.viewport.clientHeight / cell.height),
      columns: Math.floor(this.viewport.clientWidth / cell.width),
    };
  }

  scrollToEnd() {
    this.viewport.scrollTop = this.viewport.scrollHeight;
  }

  /** @param {Frame} frame */
  draw({ rows, cursor, changed, scrolled, skipped, clear_scrollback: clearScrollback }) {
    const { viewport } = this;
    const wasAtEnd = viewport.scrollHeight - viewport.scrollTop - viewport.clientHeight < 24;
    if (clearScrollback) this.#scrollback.replaceChildren();
    if (skipped) this.#scrollback.append(newLine(h("span.faint", `[${skipped} lines skipped]`)));
    this.#scrollback.append(...scrolled.slice(-MAX_SCROLLBACK).map((runs) => newLine(runs.map(runView))));
    while (this.#scrollback.childElementCount > MAX_SCROLLBACK) this.#scrollback.firstChild?.remove();
    while (this.#rows.childElementCount > rows) this.#rows.lastChild?.remove();
    while (this.#rows.childElementCount < rows) this.#rows.append(newLine(null));
    for (const { row, runs } of changed) render(this.#rows.children[row], runs.map(runView));
    viewport.style.setProperty("--row", String(this.#scrollback.childElementCount + cursor.row));
    viewport.style.setProperty("--column", String(cursor.column));
    viewport.style.setProperty("--caret", cursor.visible ? "visible" : "hidden");
    if (wasAtEnd) this.scrollToEnd();
  }
}
