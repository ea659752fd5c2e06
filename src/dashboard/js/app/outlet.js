// Opens the view for the current URL, and closes the previous one.

import { connection } from "../api/connection.js";
import { can, isScoped, session } from "../api/session.js";
import { h, redraw, redrawNow, VNode } from "../core/dom.js";
import { Page } from "../core/page.js";
import { currentPath, href, match } from "../core/router.js";
import { DESTINATIONS, ROUTES } from "../routes.js";
import { closeDialog } from "../ui/dialog.js";
import { empty, pageHeader, skeleton } from "../ui/layout.js";
import { knownNamespaces } from "./cluster.js";

/** @typedef {import("../core/page.js").View} View */
/** @typedef {import("../routes.js").Route} Route */

/** @type {{path: string, page: Page, render: ReturnType<View>} | null} */
let open = null;
/** @type {string | null} The path that is open, or whose module is being loaded. */
let wanted = null;
let isPreloaded = false;
/** @type {Map<Route, View>} */
const loaded = new Map();

/** @param {string} path */
function routeOf(path) {
  return ROUTES.find(({ pattern }) => match(pattern, path));
}

/** Returns the entries of the sidebar that the token may open. Until there is a namespace, only admins need their view. */
export function destinations() {
  return DESTINATIONS.filter(({ path }) => {
    const route = routeOf(path);
    if (path === "/namespaces") return can("admin") || knownNamespaces().length > 0;
    return can(route?.role ?? "viewer") && !(route?.cluster && isScoped());
  });
}

/**
 * @param {string} title
 * @param {string} text
 * @param {import("../core/dom.js").Child} [action]
 * @returns {View}
 */
function problemView(title, text, action = h("a.button", { href: href("/") }, "Go to the overview")) {
  return () => () => [pageHeader({ title }), empty({ icon: "warn", title: text, action })];
}

/** @param {Route} route */
async function load(route) {
  const view = (await route.load()).default;
  loaded.set(route, view);
  return view;
}

/** @param {unknown} error */
function unavailableView(error) {
  reportError(error);
  const url = connection.origin + location.pathname + location.search;
  const reload = h("a.button", { href: url }, `Reload from ${new URL(url).host}`);
  return problemView("View unavailable", "The manager that served this page did not send the view.", reload);
}

/**
 * Returns a promise only if the view's module has not been loaded yet.
 * @param {Route | undefined} route
 * @returns {View | Promise<View>}
 */
function viewOf(route) {
  if (!route) return problemView("Page not found", "No view has this address.");
  const { role = "viewer" } = route;
  if (!can(role)) return problemView("Not allowed", `This view needs the ${role} role, and yours is ${session.identity?.role}.`);
  if (route.cluster && isScoped())
    return problemView("Not allowed", "This view shows the whole cluster, and your token is limited to namespaces.");
  return loaded.get(route) ?? load(route).catch(unavailableView);
}

/** Starts loading the first view while the sign-in is in progress. `showView` reports a failure. */
export function preloadView() {
  Promise.allSettled([routeOf(currentPath())?.load()]);
}

/** Loads all other views, so that they still open after the manager that served the page has died. */
async function preloadOthers() {
  isPreloaded = true;
  for (const route of ROUTES) await Promise.allSettled([load(route)]);
}

export async function showView() {
  const path = currentPath();
  redraw();
  if (path === wanted) return;
  // The previous view disappears at once: input into it would be lost, or change the query of the new URL.
  closeDialog();
  closeView();
  redrawNow();
  wanted = path;
  const route = routeOf(path);
  const found = viewOf(route);
  const view = found instanceof Promise ? await found : found;
  if (wanted !== path) return;
  open?.page.close();
  const page = new Page((route && match(route.pattern, path)) ?? {});
  open = { path, page, render: view(page) };
  page.sync();
  redraw();
}

export function closeView() {
  open?.page.close();
  open = null;
  wanted = null;
}

/** The time at which the oldest data of the open view was current. */
export function viewCurrentAt() {
  return open?.page.currentAt;
}

let isFirstView = true;

/** Returns the function that moves the focus into a new view. After a change of tabs, it stays on the same tab. */
function focusKeeper() {
  const link = document.activeElement?.closest("main a")?.getAttribute("href");
  return (/** @type {HTMLElement} */ main) => {
    if (isFirstView) {
      isFirstView = false;
      return;
    }
    const tab = [...main.querySelectorAll("a")].find((other) => other.closest(".tabs") && other.getAttribute("href") === link);
    if (!tab) scrollTo(0, 0);
    (tab ?? main).focus({ preventScroll: true });
  };
}

/**
 * @param {import("../core/dom.js").Child} content
 * @returns {boolean}
 */
function hasHeader(content) {
  if (Array.isArray(content)) return content.some(hasHeader);
  return content instanceof VNode && (content.selector === "div.page-header" || hasHeader(content.children));
}

export function outlet() {
  if (!open) return h("main", { id: "main", "aria-busy": true }, skeleton());
  const { path, page, render } = open;
  page.sync();
  const content = render();
  // A view may learn what else to request only while it renders its object. It is busy until that has arrived too.
  page.sync();
  const isBusy = page.loading;
  if (!isBusy && !isPreloaded) preloadOthers();
  // A view whose object could not be loaded has no heading of its own.
  const heading = !isBusy && !hasHeader(content) && pageHeader({ title: page.params.name ?? "Unavailable" });
  const props = { id: "main", key: path, tabindex: -1, "aria-busy": isBusy, ref: focusKeeper() };
  return h("main", props, heading, content);
}
