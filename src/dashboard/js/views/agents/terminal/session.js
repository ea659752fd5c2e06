// One command in a terminal: its WebSocket, its screen and its keyboard.

import { openSocket } from "../../../api/client.js";
import { renew } from "../../../api/sign-in.js";
import { h, redraw } from "../../../core/dom.js";
import { encodeKey, encodePaste } from "./keys.js";
import { Screen } from "./screen.js";

/** The manager accepts messages of up to 64 KiB. */
const MAX_MESSAGE = 32_768;

let lastId = 0;

export class TerminalSession {
  /** @type {"connecting" | "open" | "closed"} */
  state = "connecting";
  /** @type {{exit?: number, error?: string} | null} How the command ended; null if the user disconnected. */
  outcome = null;

  #id = ++lastId;
  #scope = new AbortController();
  #modes = { applicationCursor: false, bracketedPaste: false };
  /** @type {WebSocket | undefined} */
  #socket;
  /** @type {Screen | undefined} */
  #screen;
  /** @type {HTMLTextAreaElement | undefined} */
  #input;
  #options;

  /** @param {{path: string, command: string[], signal: AbortSignal, onLeave: () => void}} options */
  constructor(options) {
    this.#options = options;
    options.signal.addEventListener("abort", () => this.close(), { signal: this.#scope.signal });
  }

  /**
   * Closes the connection, which kills the command.
   * @param {TerminalSession["outcome"]} [outcome]
   */
  close(outcome = null) {
    if (this.state === "closed") return;
    this.state = "closed";
    this.outcome = outcome;
    this.#scope.abort();
    this.#socket?.close();
    if (document.activeElement === this.#input) this.#options.onLeave();
    redraw();
  }

  /** @param {HTMLElement} viewport */
  async #connect(viewport) {
    // The command ends when the token that started it expires, so it gets a fresh one.
    await renew();
    if (this.#socket || this.state === "closed") return;
    const [socket, screen, { signal }] = [openSocket(this.#options.path), new Screen(viewport), this.#scope];
    [this.#socket, this.#screen] = [socket, screen];
    const sizes = new ResizeObserver(() => viewport.isConnected && socket.send(JSON.stringify({ resize: screen.size() })));
    signal.addEventListener("abort", () => sizes.disconnect());
    const onOpen = () => {
      socket.send(JSON.stringify({ start: { command: this.#options.command, terminal: screen.size(), screen: true } }));
      sizes.observe(viewport);
      this.state = "open";
      this.#input?.focus({ preventScroll: true });
      redraw();
    };
    // Browsers do not reveal why a WebSocket was refused.
    const refused = "The terminal could not be opened. Check that the replica is running and that its container is ready.";
    const lost = "The connection was lost, which ends the command.";
    socket.addEventListener("open", onOpen, { signal });
    socket.addEventListener("message", ({ data }) => this.#receive(JSON.parse(data)), { signal });
    socket.addEventListener("close", () => this.close({ error: this.state === "open" ? lost : refused }), { signal });
    // A page cannot intercept Ctrl+W, which deletes a word in a shell and closes the tab in a browser.
    addEventListener("beforeunload", (event) => document.activeElement === this.#input && event.preventDefault(), { signal });
  }

  /** @param {{screen?: import("./screen.js").Frame, exit?: number, error?: string}} message */
  #receive({ screen, exit, error }) {
    if (screen) {
      this.#modes = { applicationCursor: screen.application_cursor_keys, bracketedPaste: screen.bracketed_paste };
      this.#screen?.draw(screen);
    } else if (exit !== undefined || error !== undefined) {
      this.close({ exit, error });
    }
  }

  /** @param {string} text */
  #type(text) {
    if (this.state !== "open") return;
    const data = new TextEncoder().encode(text);
    for (let start = 0; start < data.length; start += MAX_MESSAGE) this.#socket?.send(data.subarray(start, start + MAX_MESSAGE));
    this.#screen?.scrollToEnd();
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    // Safari reports the key that ends a composition only by this code.
    if (event.isComposing || event.keyCode === 229) return;
    const pages = { PageUp: -1, PageDown: 1 }[event.key];
    if (event.shiftKey && event.key === "Escape") {
      this.#options.onLeave();
    } else if (event.shiftKey && pages) {
      this.#screen?.viewport.scrollBy(0, pages * this.#screen.viewport.clientHeight);
    } else {
      const text = encodeKey(event, this.#modes.applicationCursor);
      if (text === null) return;
      this.#type(text);
    }
    event.preventDefault();
  }

  /** Sends the text that the browser has put into the hidden field, unless an input method is still composing it. */
  #flush(/** @type {InputEvent} */ event) {
    if (event.isComposing || !this.#input) return;
    this.#type(this.#input.value.replaceAll("\n", "\r"));
    this.#input.value = "";
  }

  /** @param {string} helpId The element that says how to leave the terminal. */
  view(helpId) {
    const input = h("textarea", {
      "aria-label": "Terminal input",
      "aria-describedby": helpId,
      hidden: this.state === "closed",
      // The CSS shows the field only while it has text, which is during a composition.
      placeholder: " ",
      autocapitalize: "off",
      autocomplete: "off",
      autocorrect: "off",
      spellcheck: "false",
      ref: (/** @type {HTMLTextAreaElement} */ element) => {
        this.#input = element;
      },
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#onKey(event),
      oninput: (/** @type {InputEvent} */ event) => this.#flush(event),
      oncompositionend: (/** @type {InputEvent} */ event) => this.#flush(event),
      // On-screen keyboards report Backspace only as an edit.
      onbeforeinput: (/** @type {InputEvent} */ event) =>
        event.inputType === "deleteContentBackward" && !event.isComposing && this.#type("\x7f"),
      onpaste: (/** @type {ClipboardEvent} */ event) => {
        event.preventDefault();
        this.#type(encodePaste(event.clipboardData?.getData("text/plain") ?? "", this.#modes.bracketedPaste));
      },
    });
    const viewport = {
      role: "application",
      "aria-label": "Terminal",
      tabindex: this.state === "closed" ? 0 : null,
      ref: (/** @type {HTMLElement} */ element) => this.#connect(element),
      // After a selection the focus stays outside the field, so that the browser's copy command works.
      onclick: () => getSelection()?.isCollapsed && this.#input?.focus({ preventScroll: true }),
    };
    return h(
      "div.terminal",
      { key: this.#id, class: this.state },
      h("div.viewport", viewport, h("div.lines"), h("div.caret"), input),
    );
  }
}
