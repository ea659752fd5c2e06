// Keyboard shortcuts, and the dialog that lists them.

import { h } from "../core/dom.js";
import { href, navigate } from "../core/router.js";
import { dialogHeader, isDialogOpen, openDialog } from "../ui/dialog.js";
import { destinations } from "./outlet.js";
import { openSearch } from "./search.js";

/** How long `g` waits for its letter. */
const CHORD_TIME = 2000;

export function openHelp() {
  const shortcuts = [
    { label: "Search", keys: ["/"] },
    { label: "Search, also while typing", keys: ["Ctrl K"] },
    { label: "Show this list", keys: ["?"] },
    ...destinations().map(({ label, key }) => ({ label: `Go to ${label}`, keys: ["g", key] })),
  ];
  const rows = shortcuts.map(({ label, keys }) =>
    h(
      "li",
      h("span.spacer", label),
      keys.map((key) => h("kbd", key)),
    ),
  );
  const content = () => [dialogHeader("Keyboard shortcuts"), h("div.dialog-body", h("ul.shortcuts", rows))];
  openDialog({ label: "Keyboard shortcuts", light: true, content });
}

/** @param {AbortSignal} signal */
export function listenForShortcuts(signal) {
  let chordStart = -Infinity;
  /** @param {KeyboardEvent} event */
  const commandOf = ({ key, ctrlKey, metaKey, altKey, target, timeStamp }) => {
    if (ctrlKey || metaKey) return key === "k" && openSearch;
    if (altKey || /** @type {Element} */ (target).closest("input, textarea, select, [role=application], [role=menu]"))
      return false;
    const destination = timeStamp - chordStart < CHORD_TIME && destinations().find((entry) => entry.key === key);
    chordStart = key === "g" ? timeStamp : -Infinity;
    if (destination) return () => navigate(href(destination.path));
    return { "/": openSearch, "?": openHelp }[key];
  };
  const listener = (/** @type {KeyboardEvent} */ event) => {
    const command = !event.defaultPrevented && !isDialogOpen() && commandOf(event);
    if (!command) return;
    event.preventDefault();
    command();
  };
  document.addEventListener("keydown", listener, { signal });
}
