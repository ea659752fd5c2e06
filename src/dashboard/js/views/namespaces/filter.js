// The filter by namespace that the lists share. It is kept in the URL.

import { withQuery } from "../../api/client.js";
import { isScoped } from "../../api/session.js";
import { cluster, knownNamespaces } from "../../app/cluster.js";
import { filterSelect, toolbar } from "../../ui/table.js";
import { exactFilter } from "../history/filters.js";

/** @typedef {import("../../core/page.js").Page} Page */

/**
 * Adds the chosen namespace to the path of a list.
 * @param {Page} page
 * @param {string} path
 */
export function inNamespace(page, path) {
  return withQuery(path, { namespace: page.query.get("namespace") });
}

/**
 * Returns nothing if there is no choice, and a text field if there are too many namespaces to list.
 * @param {Page} page
 */
export function namespaceFilter(page) {
  if (cluster.namespaces?.data?.continue) return exactFilter(page, "namespace", "Namespace", "namespace");
  const [known, chosen] = [knownNamespaces(), page.query.get("namespace")];
  if (!chosen && known.length <= (isScoped() ? 1 : 0)) return null;
  const names = chosen && !known.includes(chosen) ? [...known, chosen] : known;
  return filterSelect(page, "namespace", "Namespace", [["", "All namespaces"], ...names.map((name) => [name, name])]);
}

/**
 * The toolbar of a list that has no other filter.
 * @param {Page} page
 */
export function namespaceToolbar(page) {
  const filter = namespaceFilter(page);
  return filter && toolbar(filter);
}
