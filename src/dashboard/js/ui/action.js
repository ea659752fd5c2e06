// Actions: a button or a menu item that opens a form, shows the equivalent command line, and sends the request.

import { ApiError, randomKey, send, withQuery } from "../api/client.js";
import { can } from "../api/session.js";
import { h } from "../core/dom.js";
import { closeDialog, dialogHeader, openDialog } from "./dialog.js";
import { field, initialValues } from "./form.js";
import { icon } from "./icons.js";
import { notice } from "./layout.js";
import { commandLine, iconButton, reasonText } from "./text.js";
import { toast } from "./toast.js";

/** @typedef {import("../core/dom.js").Child} Child */
/** @typedef {import("./form.js").Values} Values */
/**
 * @typedef {object} Action
 * @property {string} label
 * @property {string} [icon]
 * @property {string} [role] The least role that may take it; `operator` by default.
 * @property {boolean} [danger]
 * @property {string} [confirm] A name that the user must type first.
 * @property {string} [title]
 * @property {Child} [description]
 * @property {string} [submit]
 * @property {boolean} [wide]
 * @property {import("./form.js").Field[]} [fields]
 * @property {(values: Values) => Child} [extra] Shown below the fields.
 * @property {(values: Values) => import("../core/command.js").Arguments} command
 * @property {(values: Values) => import("../api/client.js").ApiRequest} [request] May throw an `Error` for bad input.
 * @property {(values: Values) => Promise<any>} [run] Replaces `request`.
 * @property {(result: any, values: Values) => string | void} [done] Returns the text of the toast, or throws if the response reports a failure.
 * @property {(result: any, values: Values) => Child} [result] Keeps the dialog open, with this content.
 */

class ActionDialog {
  isOpen = true;
  #isBusy = false;
  /** @type {Error | null} */
  #error = null;
  /** @type {{result: unknown} | null} */
  #outcome = null;
  /** @type {{request: string, key: string} | null} A request with an unknown outcome, whose retry must use the same key. */
  #unresolved = null;
  #confirmation = { typed: "" };
  /** @type {{danger: string, flag: string, detail: string}[]} The dangers for which the manager has refused the change. */
  #dangers = [];
  /** @type {Values} Whether the user has allowed each of them. */
  #allowed = {};
  #action;
  #values;

  /** @param {Action} action */
  constructor(action) {
    this.#action = action;
    this.#values = initialValues(action.fields ?? []);
  }

  #allowedDangers() {
    return this.#dangers.filter(({ danger }) => this.#allowed[danger]);
  }

  async #send() {
    const { request: describe, run } = this.#action;
    if (!describe) return run?.(this.#values);
    const request = { ...describe(this.#values) };
    const allow = this.#allowedDangers().map(({ danger }) => danger);
    if (allow.length) request.path = withQuery(request.path, { allow: allow.join(",") });
    const text = JSON.stringify(request);
    const key = this.#unresolved?.request === text ? this.#unresolved.key : randomKey();
    try {
      return await send({ key, ...request });
    } catch (error) {
      if (error instanceof ApiError && error.unknown) this.#unresolved = { request: text, key };
      if (error instanceof ApiError && error.code === "dangerous_change") {
        this.#dangers = [...this.#allowedDangers(), ...error.problem.dangers];
        throw new Error("Nothing was changed, because the change is dangerous. To go ahead, allow it above.");
      }
      if (error instanceof ApiError && error.status === 412 && request.headers?.["If-None-Match"]) {
        throw new Error("An object with this name already exists. Choose another name, or edit that one.");
      }
      throw error;
    }
  }

  /** @param {Event} event */
  async #submit(event) {
    event.preventDefault();
    if (this.#isBusy) return;
    this.#isBusy = true;
    this.#error = null;
    try {
      const result = await this.#send();
      const text = this.#action.done?.(result, this.#values);
      if (this.#action.result) this.#outcome = { result };
      else if (this.isOpen) closeDialog();
      if (text) toast(text);
    } catch (error) {
      this.#error = /** @type {Error} */ (error);
      if (!this.isOpen) toast(`${this.#action.title ?? this.#action.label}: ${explain(this.#error)}`, "bad");
    }
    this.#isBusy = false;
  }

  render() {
    const { label, title = label, description, fields = [], confirm, danger, submit = label } = this.#action;
    const values = this.#values;
    if (this.#outcome) {
      const close = h("button.button.primary", { type: "button", onclick: closeDialog, ref: focus }, "Done");
      const body = this.#action.result?.(this.#outcome.result, values);
      return h("div", dialogHeader(title), h("div.dialog-body", body), h("div.dialog-footer", close));
    }
    const hasInput = fields.length > 0 || Boolean(confirm);
    const isBlocked = Boolean(confirm) && this.#confirmation.typed !== confirm;
    const flags = this.#allowedDangers().map(({ flag }) => flag);
    const submitProps = { class: danger ? "danger solid" : "primary", disabled: isBlocked, "aria-disabled": this.#isBusy };
    return h(
      "form",
      { onsubmit: (/** @type {Event} */ event) => this.#submit(event) },
      dialogHeader(title),
      h(
        "div.dialog-body",
        description && h("div.muted", description),
        fields.map((definition) => field(definition, values)),
        this.#action.extra?.(values),
        this.#dangers.map(({ danger: name, detail }) =>
          field({ name, type: "checkbox", label: `Allow this: ${detail}` }, this.#allowed),
        ),
        confirm && field({ name: "typed", label: `Type ${confirm} to confirm` }, this.#confirmation),
        h("div.field", h("span.help", "Command line"), commandLine([this.#action.command(values), flags])),
        this.#error && notice("bad", reasonText(explain(this.#error))),
      ),
      h(
        "div.dialog-footer",
        h("button.button", { type: "button", onclick: closeDialog, "data-focus": !hasInput && Boolean(danger) }, "Cancel"),
        h("button.button", { ...submitProps, type: "submit", "data-focus": !hasInput && !danger }, submit),
      ),
    );
  }
}

/** @param {HTMLElement} element */
function focus(element) {
  element.focus();
}

/**
 * Returns the message for a failed write.
 * @param {Error} error
 */
export function explain(error) {
  if (!(error instanceof ApiError)) return error.message;
  if (error.unknown && error.code !== "no_reply")
    return `The outcome is unknown: the change may have been made. ${error.message}`;
  if (error.code !== "precondition_failed") return error.message;
  return "Nothing was changed, because the object has changed since you opened it. Open it again to see its current state.";
}

/** @param {Action} action */
export function openAction(action) {
  const dialog = new ActionDialog(action);
  openDialog({
    label: action.title ?? action.label,
    class: action.wide ? "wide" : undefined,
    content: () => dialog.render(),
    onClose() {
      dialog.isOpen = false;
    },
  });
}

/** @typedef {Action | false | null | undefined} OptionalAction */

/**
 * @param {OptionalAction} action
 * @returns {action is Action}
 */
function isOffered(action) {
  return action ? can(action.role ?? "operator") : false;
}

/**
 * Returns nothing if the role may not take the action.
 * @param {OptionalAction} action
 * @param {{primary?: boolean, small?: boolean}} [style]
 */
export function actionButton(action, { primary, small } = {}) {
  if (!isOffered(action)) return null;
  const classes = [primary && "primary", small && "small", action.danger && "danger"].filter(Boolean).join(" ");
  const props = { type: "button", class: classes, onclick: () => openAction(action) };
  return h("button.button", props, action.icon && icon(action.icon), action.label);
}

/**
 * A button that opens a menu of the actions that the role may take.
 * @param {string} label
 * @param {OptionalAction[]} actions
 */
export function actionMenu(label, actions) {
  const items = actions.filter(isOffered).map((action) => {
    const onclick = (/** @type {any} */ event) => {
      event.currentTarget.parentElement.hidePopover();
      openAction(action);
    };
    const props = { key: action.label, type: "button", role: "menuitem", class: action.danger && "danger", onclick };
    return h("button", props, action.icon && icon(action.icon), action.label);
  });
  if (!items.length) return null;
  const ref = (/** @type {HTMLButtonElement} */ button) => {
    button.popoverTargetElement = button.nextElementSibling;
  };
  return h(
    "span.menu-anchor",
    iconButton("more", label, { "aria-haspopup": "menu", ref, onclick: showMenu }),
    h("div.menu", { popover: "auto", role: "menu", "aria-label": label, onkeydown: moveInMenu }, items),
  );
}

/** Opens the menu below its button, or above it if there is no room. */
function showMenu(/** @type {Event} */ event) {
  event.preventDefault();
  const button = /** @type {HTMLElement} */ (event.currentTarget);
  const menu = /** @type {HTMLElement} */ (button.nextElementSibling);
  if (!menu.togglePopover()) return;
  const { top, bottom, right } = button.getBoundingClientRect();
  const fitsBelow = bottom + menu.offsetHeight + 8 < innerHeight;
  menu.style.top = `${fitsBelow ? bottom + 4 : Math.max(4, top - menu.offsetHeight - 4)}px`;
  menu.style.left = `${Math.max(4, right - menu.offsetWidth)}px`;
  menu.querySelector("button")?.focus();
}

/** @param {KeyboardEvent} event */
function moveInMenu(event) {
  const menu = /** @type {HTMLElement} */ (event.currentTarget);
  if (event.key === "Tab") menu.hidePopover();
  const items = [...menu.querySelectorAll("button")];
  const now = items.indexOf(/** @type {HTMLButtonElement} */ (event.target));
  const next = { ArrowDown: now + 1, ArrowUp: now - 1, Home: 0, End: -1 }[event.key];
  if (next === undefined) return;
  event.preventDefault();
  items.at(next % items.length)?.focus();
}
