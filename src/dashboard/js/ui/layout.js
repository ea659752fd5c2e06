// The building blocks of a view.

import { connectionState } from "../api/connection.js";
import { h, visible } from "../core/dom.js";
import { icon } from "./icons.js";
import { commandLine, reasonText } from "./text.js";

/** @typedef {import("../core/dom.js").Child} Child */

/** @param {string} title */
export function setTitle(title) {
  const text = `${visible(title)} · Quorate`;
  if (document.title !== text) document.title = text;
}

/**
 * Returns the view's heading, and sets the document's title.
 * @param {{title: string, crumbs?: string[][], badge?: Child, subtitle?: Child, actions?: Child}} header
 */
export function pageHeader({ title, crumbs, badge, subtitle, actions }) {
  setTitle(title);
  return h(
    "div.page-header",
    h(
      "div.page-title",
      h(
        "div.row",
        crumbs?.map(([label, href]) => h("span.crumb", h("a", { href }, label), icon("right"))),
        h("h1", title),
        badge,
      ),
      subtitle && h("p.subtitle", subtitle),
    ),
    actions && h("div.row", actions),
  );
}

/**
 * @param {{title?: Child, actions?: Child, flush?: boolean}} options `flush` removes the padding, for a table.
 * @param {Child[]} children
 */
export function card({ title, actions, flush }, ...children) {
  return h(
    "section.card",
    (title || actions) && h("div.card-header", title && h("h2", title), actions && h("div.row", actions)),
    h("div.card-body", { class: flush && "flush" }, children),
  );
}

/**
 * @param {string} label
 * @param {({label: string, href: string, current: boolean, count?: number | string | null} | false | null | undefined)[]} items
 */
export function tabs(label, items) {
  const links = items.map(
    (tab) =>
      tab &&
      h(
        "a",
        { href: tab.href, "aria-current": tab.current ? "page" : null },
        tab.label,
        tab.count !== undefined && tab.count !== null && h("span.count", tab.count),
      ),
  );
  return h("nav.tabs", { "aria-label": label }, links);
}

/** @param {(Child[] | false | null | undefined | "" | 0)[]} pairs */
export function keyValues(pairs) {
  return h(
    "dl.key-values",
    pairs.map((pair) => (pair ? [h("dt", pair[0]), h("dd", pair[1])] : null)),
  );
}

/** @param {{label: string, value: Child, hint?: Child, href?: string}} figure */
export function stat({ label, value, hint, href }) {
  const content = [h("span.stat-label", label), h("span.stat-value", value), hint && h("span.stat-hint", hint)];
  return href ? h("a.stat", { href }, content) : h("div.stat", content);
}

/**
 * Explains why a list is empty and how to fill it.
 * @param {{icon?: string, title: string, text?: Child, command?: import("../core/command.js").Arguments, action?: Child}} state
 */
export function empty({ icon: name = "search", title, text, command, action }) {
  return h(
    "div.empty",
    h("div.empty-icon", icon(name)),
    h("p.empty-title", title),
    text && h("p.muted", text),
    command && commandLine(command),
    action,
  );
}

/**
 * @param {import("./badge.js").Tone | "info"} tone
 * @param {Child[]} children
 */
export function notice(tone, ...children) {
  return h("div.notice", { class: `tone-${tone}`, role: tone === "bad" ? "alert" : null }, icon(tone), h("div", children));
}

/** A placeholder for content that is loading. */
export function skeleton() {
  return h("div.skeleton", { role: "img", "aria-label": "Loading" }, h("div"), h("div"), h("div"));
}

/**
 * Renders a resource's data, or a placeholder, or the error that took the data's place.
 * @template T
 * @param {import("../api/resource.js").Resource<T>} resource
 * @param {(data: T) => Child} content
 * @returns {Child}
 */
export function loaded(resource, content) {
  const { data, error } = resource;
  if (data !== undefined) {
    // The banner reports the other failures.
    const isOld = error && connectionState() === "live";
    return [isOld && notice("warn", "This data is out of date. ", reasonText(error.message)), content(data)];
  }
  if (!error) return skeleton();
  const retry = error.transient && h("button.button", { type: "button", onclick: () => resource.refresh() }, "Try again");
  const title = { 403: "Your role cannot see this", 404: "Not found" }[error.status] ?? "This could not be loaded";
  return empty({ icon: error.status === 404 ? "search" : "warn", title, text: reasonText(error.message), action: retry });
}
