// The scrolling text of a log, with its search. It keeps its own elements, because it is too large to patch on each redraw.

import { h, redraw, render } from "../../../core/dom.js";
import { clock } from "../../../core/format.js";

/** @typedef {import("./log.js").Line} Line */
/** @typedef {{search: string, onlyMatches: boolean}} Filter */

/** The shortest time between two renders that new lines cause. */
const RENDER_PERIOD = 200;
const MAX_MARKS_PER_LINE = 50;

/**
 * @param {string} text
 * @param {RegExp | null} pattern
 */
function marked(text, pattern) {
  if (!pattern) return text;
  const parts = text.split(pattern);
  const rest = parts.splice(2 * MAX_MARKS_PER_LINE).join("");
  return [parts.map((part, index) => (index % 2 ? h("mark", part) : part)), rest];
}

/** @param {HTMLElement} element */
const sizeOf = (element) => `${element.clientWidth}x${element.clientHeight}`;

export class Pane {
  /** @type {{lines: Line[], total: number, byScroll: boolean} | null} The lines that stay on screen while paused. */
  paused = null;
  /** @type {Line[]} The lines on screen that match the search. */
  matches = [];
  /** @type {Line | undefined} The match that the user has jumped to. */
  current;

  #rendered = { settings: "", version: -1, at: 0 };
  #timer = 0;
  /** @type {WeakMap<Line, string>} */
  #times = new WeakMap();
  #shouldReveal = false;
  /** The size of the element after its last resize. */
  #size = "";

  /** @param {import("./log.js").Log} log */
  constructor(log) {
    this.log = log;
  }

  get lines() {
    return this.paused?.lines ?? this.log.lines;
  }

  pause(byScroll = false) {
    this.paused ??= { lines: [...this.log.lines], total: this.log.total, byScroll };
  }

  resume() {
    this.paused = null;
    this.current = undefined;
  }

  /**
   * Jumps to an adjacent match. The first jump goes to the newest one.
   * @param {1 | -1} step
   */
  jump(step) {
    if (!this.matches.length) return;
    this.pause();
    const index = this.current ? this.matches.indexOf(this.current) : -1;
    this.current = this.matches.at(index < 0 ? -1 : (index + step) % this.matches.length);
    this.#shouldReveal = true;
  }

  /** @param {Filter} filter */
  view(filter) {
    const onscroll = (/** @type {any} */ { target }) => {
      // A resize moves the end too, but only the user's scrolling pauses the output.
      if (sizeOf(target) !== this.#size) return;
      const isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 8;
      if (!isAtEnd) this.pause(true);
      else if (this.paused?.byScroll && !this.current) this.resume();
    };
    const ref = (/** @type {HTMLElement} */ element) => {
      this.#rendered.settings = "";
      new ResizeObserver(() => {
        this.#size = sizeOf(element);
        if (!this.paused) element.scrollTop = element.scrollHeight;
      }).observe(element);
    };
    const after = (/** @type {HTMLElement} */ element) => this.#update(element, filter);
    return h("div.log", { role: "log", "aria-live": "off", "aria-label": "Output", tabindex: 0, onscroll, ref, after });
  }

  /**
   * @param {HTMLElement} element
   * @param {Filter} filter
   */
  #update(element, { search, onlyMatches }) {
    const settings = JSON.stringify([search, onlyMatches, this.current?.id, this.paused?.total]);
    if (settings === this.#rendered.settings) {
      if (this.paused || this.log.version === this.#rendered.version) return;
      const wait = this.#rendered.at + RENDER_PERIOD - performance.now();
      clearTimeout(this.#timer);
      if (wait > 0) {
        this.#timer = setTimeout(redraw, wait);
        return;
      }
    }
    const pattern = search ? new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i") : null;
    this.matches = pattern ? this.lines.filter(({ text }) => pattern.test(text)) : [];
    const shown = pattern && onlyMatches ? this.matches : this.lines;
    render(
      element,
      shown.map((line) => this.#row(line, pattern)),
    );
    if (!this.paused) element.scrollTop = element.scrollHeight;
    if (this.#shouldReveal) element.querySelector(".current")?.scrollIntoView({ block: "nearest" });
    this.#shouldReveal = false;
    this.#rendered = { settings, version: this.log.version, at: performance.now() };
    // The toolbar shows the number of matches.
    redraw();
  }

  /**
   * @param {Line} line
   * @param {RegExp | null} pattern
   */
  #row(line, pattern) {
    const time = this.#times.get(line) ?? clock(line.at);
    this.#times.set(line, time);
    const props = { key: line.id, class: line === this.current && "current", "data-source": line.source };
    return h("div", props, h("time", time), h("span", marked(line.text, pattern)));
  }
}
