// The filter controls that the events and the audit log share.

import { h } from "../../core/dom.js";
import { href } from "../../core/router.js";
import { icon } from "../../ui/icons.js";
import { empty } from "../../ui/layout.js";

/** @typedef {import("../../core/page.js").Page} Page */

/**
 * Returns these parameters of the URL. They have the names of the API's.
 * @param {Page} page
 * @param {string[]} names
 */
export function filtersOf(page, names) {
  return Object.fromEntries(names.map((name) => [name, page.query.get(name)]));
}

/**
 * A filter for an exact name. It is applied on Enter, because a partly typed name matches nothing or is invalid.
 * @param {Page} page
 * @param {string} name
 * @param {string} label
 * @param {string} iconName
 */
export function exactFilter(page, name, label, iconName) {
  const apply = (/** @type {any} */ event) => page.setQuery({ [name]: event.target.value.trim(), page: null });
  const input = h("input.input", {
    type: "search",
    placeholder: label,
    "aria-label": label,
    spellcheck: "false",
    value: page.query.get(name) ?? "",
    onchange: apply,
    oninput: (/** @type {any} */ event) => event.target.value || apply(event),
  });
  return h("span.filter", icon(iconName), input);
}

/** @param {string} path The view without its filters. */
export function nothingMatches(path) {
  return empty({ title: "Nothing matches", action: h("a.button", { href: href(path) }, "Clear filters") });
}
