// The views, their URLs below /ui, and their places in the sidebar.

/**
 * @typedef {object} Route
 * @property {string} pattern
 * @property {() => Promise<{default: import("./core/page.js").View}>} load
 * @property {string} [role] The least role that may open it; `viewer` by default.
 * @property {boolean} [cluster] Whether it shows the cluster itself, which a token with namespaces cannot read.
 */

/** @type {Route[]} */
export const ROUTES = [
  { pattern: "/", load: () => import("./views/overview/index.js") },
  { pattern: "/topology", cluster: true, load: () => import("./views/topology/index.js") },
  { pattern: "/containers", cluster: true, load: () => import("./views/containers/list.js") },
  { pattern: "/containers/:name/:tab?", cluster: true, load: () => import("./views/containers/detail.js") },
  { pattern: "/discovery", cluster: true, load: () => import("./views/containers/discovery.js") },
  { pattern: "/engines", cluster: true, load: () => import("./views/engines/list.js") },
  { pattern: "/engines/:name/:tab?", cluster: true, load: () => import("./views/engines/detail.js") },
  { pattern: "/pools", cluster: true, load: () => import("./views/pools/list.js") },
  { pattern: "/pools/:name/:tab?", cluster: true, load: () => import("./views/pools/detail.js") },
  { pattern: "/agents", load: () => import("./views/agents/list.js") },
  { pattern: "/agents/:name/edit", role: "operator", load: () => import("./views/agents/edit.js") },
  { pattern: "/agents/:name/:tab?", load: () => import("./views/agents/detail.js") },
  { pattern: "/deploy", role: "operator", load: () => import("./views/agents/deploy.js") },
  { pattern: "/stops", cluster: true, load: () => import("./views/stops/list.js") },
  { pattern: "/gateway", load: () => import("./views/gateway/list.js") },
  { pattern: "/messages/:tab?", load: () => import("./views/messages/index.js") },
  { pattern: "/events", load: () => import("./views/history/events.js") },
  { pattern: "/audit", role: "admin", load: () => import("./views/history/audit.js") },
  { pattern: "/configs", load: () => import("./views/settings/configs.js") },
  { pattern: "/configs/:name", load: () => import("./views/settings/config.js") },
  { pattern: "/secrets", load: () => import("./views/settings/secrets.js") },
  { pattern: "/namespaces", load: () => import("./views/namespaces/list.js") },
  { pattern: "/tokens", role: "admin", load: () => import("./views/settings/tokens.js") },
];

/**
 * @typedef {object} Destination
 * @property {string} path
 * @property {string} label
 * @property {string} icon
 * @property {string} key The letter that opens it after `g`.
 * @property {string} [section] Starts a section of the sidebar.
 */

/** @type {Destination[]} */
export const DESTINATIONS = [
  { path: "/", label: "Overview", icon: "overview", key: "o" },
  { path: "/topology", label: "Topology", icon: "topology", key: "t" },
  { path: "/agents", label: "Agents", icon: "agent", key: "a", section: "Workloads" },
  { path: "/gateway", label: "Gateway", icon: "gateway", key: "w" },
  { path: "/messages", label: "Messages", icon: "message", key: "m" },
  { path: "/configs", label: "Configs", icon: "config", key: "f" },
  { path: "/secrets", label: "Secrets", icon: "secret", key: "s" },
  { path: "/containers", label: "Containers", icon: "container", key: "c", section: "Infrastructure" },
  { path: "/engines", label: "Engines", icon: "engine", key: "n" },
  { path: "/pools", label: "Pools", icon: "pool", key: "p" },
  { path: "/discovery", label: "Discovery", icon: "discovery", key: "d" },
  { path: "/events", label: "Events", icon: "events", key: "e", section: "Cluster" },
  { path: "/namespaces", label: "Namespaces", icon: "namespace", key: "y" },
  { path: "/audit", label: "Audit", icon: "audit", key: "u" },
  { path: "/tokens", label: "Tokens", icon: "token", key: "k" },
];
