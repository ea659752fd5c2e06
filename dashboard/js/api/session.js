// The browser token of this tab. It is kept in sessionStorage, never in a cookie.

/**
 * @typedef {object} Identity
 * @property {string} token
 * @property {string} name
 * @property {string} token_id
 * @property {string} role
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
