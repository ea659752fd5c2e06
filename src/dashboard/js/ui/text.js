// Inline values: ages, links to objects, labels and command lines.

import { covers, isScoped } from "../api/session.js";
import { commandText } from "../core/command.js";
import { h, redraw } from "../core/dom.js";
import { dateTime, duration } from "../core/format.js";
import { objectHref } from "../core/router.js";
import { icon } from "./icons.js";
import { toast } from "./toast.js";

/** Stands for a missing value. */
export const NONE = h("span.muted", "–");

/** @param {number | null | undefined} time Milliseconds since the Unix epoch. */
export function age(time) {
  if (time === null || time === undefined) return NONE;
  const elapsed = Date.now() - time;
  const relative = elapsed < 0 ? `in ${duration(-elapsed)}` : `${duration(elapsed)} ago`;
  return h("time.nowrap", { title: dateTime(time) }, Math.abs(elapsed) < 2000 ? "just now" : relative);
}

/**
 * Returns whether the token may open the view of an object.
 * @param {string} kind
 * @param {string} name
 */
export function canOpen(kind, name) {
  if (kind === "agent" || kind === "config") return covers(name);
  return !isScoped() || ["mailbox", "inbox", "secret", "namespace"].includes(kind);
}

/**
 * Links to an object, or only names it if the token may not open it.
 * @param {string} kind
 * @param {string | null | undefined} name
 * @param {string} [text]
 */
export function objectLink(kind, name, text) {
  if (!name) return NONE;
  return canOpen(kind, name) ? h("a.name", { href: objectHref(kind, name) }, text ?? name) : h("span.nowrap", text ?? name);
}

/**
 * @param {Record<string, string> | null | undefined} labels
 * @param {number} [limit] The number of labels to show; the rest are counted.
 */
export function labelList(labels, limit = Infinity) {
  const pairs = Object.entries(labels ?? {}).map(([key, value]) => `${key}=${value}`);
  if (!pairs.length) return NONE;
  return h(
    "span.tags",
    pairs.slice(0, limit).map((pair) => h("span.tag", { title: pair }, pair)),
    pairs.length > limit && h("span.tag.more", { title: pairs.slice(limit).join("\n") }, `+${pairs.length - limit}`),
  );
}

/**
 * Shows a reason from the API, whose commands are between backticks.
 * @param {string} text
 */
export function reasonText(text) {
  const plain = text.replaceAll("; its last words: ", "; last output: ");
  return plain.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", part) : part));
}

/** @type {string | null} */
let justCopied = null;

/**
 * @param {string | (() => string)} content
 * @param {string} [label]
 */
export function copyButton(content, label = "Copy") {
  const id = typeof content === "string" ? content : label;
  const onclick = async () => {
    try {
      await navigator.clipboard.writeText(typeof content === "string" ? content : content());
    } catch {
      toast("The browser denied access to the clipboard. Select the text and copy it instead.", "warn");
      return;
    }
    justCopied = id;
    setTimeout(() => {
      justCopied = null;
      redraw();
    }, 1500);
  };
  return justCopied === id ? iconButton("check", "Copied", { onclick }) : iconButton("copy", label, { onclick });
}

/**
 * @param {string} name The icon.
 * @param {string} label
 * @param {import("../core/dom.js").Props} props
 */
export function iconButton(name, label, props) {
  return h("button.button.quiet.square", { type: "button", "aria-label": label, title: label, ...props }, icon(name));
}

/**
 * Shows a `quorate` command with a button that copies it.
 * @param {import("../core/command.js").Arguments} args
 */
export function commandLine(args) {
  const text = commandText(args);
  return h("div.command", h("code", text), copyButton(text, "Copy command"));
}
