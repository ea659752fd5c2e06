// The browser token of this tab. It is kept in sessionStorage, never in a cookie.

/**
 * @typedef {object} Identity
 * @property {string} token
 * @property {string} name
 * @property {string} token_id
 * @property {string} role
 * @property {string[]} [namespaces] The namespaces that the token is limited to.
 * @property {boolean} [logs] Whether a viewer may also read logs.
 * @property {{name: string} | null} [identity] The person or job that signed in through an issuer.
 * @property {number} expires_at
 * @property {number} renewable_until
 * @property {number} expires_in_seconds
 * @property {string[]} manager_urls
 */

const STORAGE_KEY = "quorate.session";
const ROLES = ["viewer", "operator", "admin"];

/** @returns {Identity | null} */
function stored() {
  try {
    const identity = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "null");
    return typeof identity?.token === "string" ? identity : null;
  } catch {
    return null;
  }
}

export const session = {
  identity: stored(),
  /** The reason why the last session ended or could not start, for the sign-in form. */
  problem: "",
  /** Dispatches `change` when the identity is set or cleared. */
  events: new EventTarget(),
};

/**
 * Starts or renews the session, or ends it if `identity` is null.
 * @param {Identity | null} identity
 * @param {string} [problem]
 */
export function setSession(identity, problem = "") {
  Object.assign(session, { identity, problem });
  try {
    if (identity) sessionStorage.setItem(STORAGE_KEY, JSON.stringify(identity));
    else sessionStorage.removeItem(STORAGE_KEY);
  } catch {
    // Without storage the session lasts until the page is reloaded.
  }
  session.events.dispatchEvent(new Event("change"));
}

/**
 * Returns whether the signed-in role includes `role`.
 * @param {string} role
 */
export function can(role) {
  return ROLES.indexOf(session.identity?.role ?? "") >= ROLES.indexOf(role);
}

export function canReadLogs() {
  return can("operator") || Boolean(session.identity?.logs);
}

/** Returns the namespaces that the token is limited to; none if it covers the whole cluster. */
export function ownNamespaces() {
  return session.identity?.namespaces ?? [];
}

/** Returns whether the token is limited to namespaces. It then cannot read or change the cluster itself. */
export function isScoped() {
  return ownNamespaces().length > 0;
}

/**
 * Returns whether the token covers the agent, config, secret, inbox or topic with this name.
 * @param {string} name
 */
export function covers(name) {
  return !isScoped() || ownNamespaces().includes(name.split(/[-.]/)[0]);
}

/**
 * Returns an example name that the token may use.
 * @param {string} name
 */
export function exampleName(name) {
  return isScoped() ? `${ownNamespaces()[0]}-${name}` : name;
}
