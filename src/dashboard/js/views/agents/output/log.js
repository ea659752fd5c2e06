// A replica's followed log, in a bounded buffer.

import { follow } from "../../../api/stream.js";

/** @typedef {{id: number, at: number, source: string, text: string}} Line */

export const MAX_LINES = 5000;
const MAX_CHARACTERS = 2_000_000;
/** Parts of a line are joined up to this length, and then continue in a new line. */
const MAX_LINE_LENGTH = 32_768;

/** Colours and cursor movements, which mean nothing outside a terminal. */
const ESCAPE_SEQUENCE = new RegExp(`${"\x1b"}\\[[0-9;?]*[A-Za-z]`, "g");

export class Log {
  /** @type {Line[]} Oldest first. */
  lines = [];
  /** The number of lines so far, including those that were discarded. */
  total = 0;
  /** Increases with each change of `lines`. */
  version = 0;
  /** @type {import("../../content/stream-status.js").StreamState} */
  state = "connecting";
  /** @type {Error | undefined} */
  error;

  #characters = 0;
  /** @type {Map<string, Line>} The line of each source that continues in a later entry. */
  #unfinished = new Map();
  #lastId = "";
  #stream = new AbortController();

  /** @param {string} path */
  constructor(path) {
    this.path = path;
  }

  /**
   * Starts the stream, or continues it after its end.
   * @param {AbortSignal} signal
   */
  follow(signal) {
    this.close();
    this.#stream = new AbortController();
    this.state = "connecting";
    follow(this.path, {
      signal: AbortSignal.any([signal, this.#stream.signal]),
      lastId: this.#lastId,
      onState: (state, error) => Object.assign(this, { state, error }),
      onMessage: ({ event, id, data }) => {
        this.#lastId = id;
        if (event !== "end") return this.add(JSON.parse(data));
        this.state = "ended";
        this.close();
      },
    });
  }

  close() {
    this.#stream.abort();
  }

  /** @param {{at: number, source: string, text: string, partial?: boolean}} entry */
  add({ at, source, text, partial }) {
    let line = this.#unfinished.get(source);
    if (!line || line.text.length >= MAX_LINE_LENGTH || line.id < this.lines[0].id) {
      line = { id: ++this.total, at, source, text: "" };
      this.lines.push(line);
    }
    const plain = text.replace(ESCAPE_SEQUENCE, "").replace(/\r$/, "");
    line.text += plain;
    this.#characters += plain.length;
    if (partial) this.#unfinished.set(source, line);
    else this.#unfinished.delete(source);
    while (this.lines.length > MAX_LINES || this.#characters > MAX_CHARACTERS) {
      this.#characters -= this.lines.shift()?.text.length ?? 0;
    }
    this.version++;
  }
}
