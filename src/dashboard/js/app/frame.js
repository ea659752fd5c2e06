// Everything around the view: the sidebar, the top bar and the banners.

import { connection, connectionState } from "../api/connection.js";
import { can, isScoped, ownNamespaces, session } from "../api/session.js";
import { signOut } from "../api/sign-in.js";
import { h } from "../core/dom.js";
import { clock, duration, plural } from "../core/format.js";
import { currentPath, href } from "../core/router.js";
import { badge } from "../ui/badge.js";
import { dialogOutlet } from "../ui/dialog.js";
import { icon } from "../ui/icons.js";
import { iconButton } from "../ui/text.js";
import { toasts } from "../ui/toast.js";
import { cluster, quorumOf } from "./cluster.js";
import { destinations, outlet, viewCurrentAt } from "./outlet.js";
import { openSearch } from "./search.js";
import { openHelp } from "./shortcuts.js";

/** Whether the sidebar is shown on a narrow screen. */
let isMenuOpen = false;

export function logo() {
  return h("span.logo", h("img", { src: "/ui/icon.svg", alt: "", width: 22, height: 22 }), "Quorate");
}

function themeButton() {
  const { dataset } = document.documentElement;
  const theme = dataset.theme === "light" || dataset.theme === "dark" ? dataset.theme : "system";
  const onclick = () => {
    dataset.theme = { system: "light", light: "dark", dark: "system" }[theme];
    localStorage.setItem("quorate.theme", dataset.theme);
  };
  return iconButton({ system: "system", light: "sun", dark: "moon" }[theme], `Theme: ${theme}`, { onclick });
}

function closeMenu() {
  isMenuOpen = false;
}

function sidebar() {
  const section = `/${currentPath().split("/")[1]}`;
  const links = destinations().map((entry) => [
    entry.section && h("p.nav-section", entry.section),
    h("a", { href: href(entry.path), "aria-current": entry.path === section ? "page" : null }, icon(entry.icon), entry.label),
  ]);
  const name = session.identity?.identity?.name ?? session.identity?.name;
  const scope = isScoped() ? ` in ${ownNamespaces().join(", ")}` : "";
  const onkeydown = (/** @type {KeyboardEvent} */ event) => event.key === "Escape" && closeMenu();
  return h(
    "aside.sidebar",
    { id: "sidebar", class: isMenuOpen && "open", onkeydown },
    logo(),
    h("nav", { "aria-label": "Main", onclick: closeMenu }, links),
    h(
      "div.account",
      h("div", h("span.account-name", { title: name }, name), h("span.muted", `Role: ${session.identity?.role}${scope}`)),
      themeButton(),
      iconButton("leave", "Sign out", { onclick: signOut }),
    ),
  );
}

function connectionBadge() {
  const state = connectionState();
  if (state === "lost") return badge("lost", { label: "Offline" });
  if (state === "no-quorum") return badge("suspect", { label: "No quorum" });
  const manager = cluster.status?.data?.answered_by;
  const title = `Connected to ${new URL(connection.origin).host}`;
  return [badge("connected", { label: "Live", title }), manager && h("span.muted.optional", `via manager ${manager}`)];
}

function topBar() {
  const toggleMenu = () => {
    isMenuOpen = !isMenuOpen;
    if (isMenuOpen) requestAnimationFrame(() => document.querySelector("aside")?.querySelector("a")?.focus());
  };
  const stopLabel = can("operator") ? "Emergency stop" : "Emergency stops";
  return h(
    "header.top-bar",
    iconButton("menu", "Menu", { class: "menu-toggle", "aria-expanded": isMenuOpen, onclick: toggleMenu }),
    h("button.search-button", { type: "button", onclick: openSearch }, icon("search"), "Search", h("kbd.optional", "/")),
    h("span.spacer"),
    h("span.connection", connectionBadge()),
    !isScoped() &&
      h(
        "a.button.small.stop-link",
        { href: href("/stops"), "aria-label": stopLabel },
        icon("emergency"),
        h("span.optional", stopLabel),
      ),
    iconButton("help", "Keyboard shortcuts", { class: "optional", onclick: openHelp }),
  );
}

function connectionBanner() {
  const state = connectionState();
  if (state === "live") return null;
  const at = viewCurrentAt();
  const old = at
    ? `This data was current at ${clock(at)}, ${duration(Math.max(1000, Date.now() - at))} ago.`
    : "This data may be old.";
  const status = cluster.status?.data;
  const needed = status ? `A leader needs ${quorumOf(status).needed} of ${plural(quorumOf(status).voters, "manager")}. ` : "";
  const [tone, title, text] =
    state === "lost"
      ? ["bad", "Connection lost.", "Reconnecting to the managers."]
      : ["warn", "No quorum.", `${needed}Agents keep running, but nothing can be changed.`];
  // The age changes every second, and is not announced again.
  const content = [h("strong", title), ` ${text} `, h("span", { "aria-live": "off" }, old)];
  return h("div.banner", { class: `tone-${tone}`, role: "alert" }, icon(tone), h("p", content));
}

function stopBanner() {
  const stops = cluster.stops?.data?.items ?? [];
  if (!stops.length || currentPath() === "/stops") return null;
  const title = stops.length === 1 ? "An emergency stop is active:" : `${stops.length} emergency stops are active. Latest:`;
  const text = h("p", h("strong", title), ` ${stops[0].reason} `, h("a", { href: href("/stops") }, "Review"));
  return h("div.stop-banner.tone-warn", { role: "status" }, icon("emergency"), text);
}

export function frame() {
  const skip = (/** @type {Event} */ event) => {
    event.preventDefault();
    document.querySelector("main")?.focus();
  };
  return [
    h("a.skip-link", { href: "#main", onclick: skip }, "Skip to content"),
    sidebar(),
    isMenuOpen && h("div.scrim", { onclick: closeMenu }),
    h("div.content", h("div.pinned", topBar(), connectionBanner(), stopBanner()), outlet()),
    dialogOutlet(),
    toasts(),
  ];
}
