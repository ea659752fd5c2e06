// Chooses among the tabs of a view, by its URL and the user's role.

import { can } from "../../api/session.js";
import { href } from "../../core/router.js";
import { empty } from "../../ui/layout.js";

/**
 * @template Open
 * @typedef {{id: string, label: string, open: Open, role?: string, isGranted?: () => boolean}} TabEntry
 *   `isGranted` opens the tab to a token that lacks the role.
 */

/**
 * Returns the links to the tabs that the role may open, and the function that sets up the current tab.
 * @template Open
 * @param {TabEntry<Open>[]} entries The default tab has an empty id.
 * @param {string} base
 * @param {string} [id]
 */
export function chooseTab(entries, base, id = "") {
  const allowed = entries.filter(({ role = "viewer", isGranted }) => can(role) || isGranted?.());
  const links = allowed.map((tab) => ({
    label: tab.label,
    href: href(tab.id ? `${base}/${tab.id}` : base),
    current: tab.id === id,
  }));
  const role = entries.find((tab) => tab.id === id)?.role;
  const missing = () => () =>
    empty({ icon: "warn", title: role ? `This tab needs the ${role} role.` : "No tab has this address." });
  return { links, open: allowed.find((tab) => tab.id === id)?.open ?? missing };
}
