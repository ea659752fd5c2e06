// URLs of views, and navigation without page loads.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

const BASE = "/ui";

/** @type {Record<string, string>} */
const OBJECT_PATHS = {
  agent: "/agents",
  config: "/configs",
  container: "/containers",
  engine: "/engines",
  pool: "/pools",
};

/** @type {Record<string, string>} */
const LIST_PATHS = {
  mailbox: "/messages",
  inbox: "/messages",
  secret: "/secrets",
  token: "/tokens",
  manager: "/topology",
  namespace: "/namespaces",
};

let onChange = () => {};

/**
 * Sets parameters in the query of `path`. Null, undefined and empty values remove the parameter.
 * @param {string} path
 * @param {Query} query
 */
export function withQuery(path, query) {
  const [base, search] = path.split("?");
  const params = new URLSearchParams(search);
  for (const [name, value] of Object.entries(query)) {
    if (value === null || value === undefined || value === "") params.delete(name);
    else params.set(name, String(value));
  }
  return params.size ? `${base}?${params}` : base;
}

/**
 * Returns the URL of a view.
 * @param {string} path
 * @param {Query} [query]
 */
export function href(path, query = {}) {
  return withQuery(BASE + path, query);
}

/**
 * Returns the URL of an object's view, or of the list that shows it.
 * @param {string} kind
 * @param {string | null} name
 */
export function objectHref(kind, name) {
  if (name && Object.hasOwn(OBJECT_PATHS, kind)) return href(`${OBJECT_PATHS[kind]}/${encodeURIComponent(name)}`);
  return href(LIST_PATHS[kind] ?? "/");
}

/**
 * Returns the current URL with some parameters changed.
 * @param {Query} query
 */
export function hrefWith(query) {
  return withQuery(location.pathname + location.search, query);
}

/** Returns the path of the current view, such as `/agents/web`. */
export function currentPath() {
  return location.pathname.slice(BASE.length).replace(/\/+$/, "") || "/";
}

/**
 * @param {string} url
 * @param {{replace?: boolean}} [options]
 */
export function navigate(url, { replace = false } = {}) {
  if (replace || url === location.pathname + location.search) history.replaceState(null, "", url);
  else history.pushState(null, "", url);
  onChange();
}

/**
 * Matches a path against a pattern such as `/agents/:name/:tab?`, and returns its parameters.
 * @param {string} pattern
 * @param {string} path
 */
export function match(pattern, path) {
  const [expected, actual] = [pattern, path].map((text) => text.split("/").filter(Boolean));
  if (actual.length > expected.length) return null;
  /** @type {Record<string, string>} */
  const params = {};
  for (const [index, part] of expected.entries()) {
    if (index >= actual.length) return part.endsWith("?") ? params : null;
    if (!part.startsWith(":")) {
      if (part !== actual[index]) return null;
      continue;
    }
    try {
      params[part.replace(/[:?]/g, "")] = decodeURIComponent(actual[index]);
    } catch {
      return null;
    }
  }
  return params;
}

/**
 * Calls `listener` after each change of the URL, and takes over clicks on links to views.
 * @param {() => void} listener
 */
export function startRouter(listener) {
  onChange = listener;
  addEventListener("popstate", listener);
  document.addEventListener("click", (event) => {
    const link = /** @type {Element} */ (event.target).closest("a");
    const url = link?.getAttribute("href");
    const isModified = event.button !== 0 || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
    if (event.defaultPrevented || isModified || !url?.startsWith(`${BASE}/`) || link?.hasAttribute("target")) return;
    event.preventDefault();
    navigate(url);
  });
}
