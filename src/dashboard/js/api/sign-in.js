// Obtaining, renewing and sharing the browser token.

import { ApiError, get, send } from "./client.js";
import { session, setSession } from "./session.js";

/** The time that a new tab waits for an open tab to share its session. */
const HAND_OVER_WAIT = 250;
const RENEWAL_RETRY = 5000;

const tabs = new BroadcastChannel("quorate.session");
let renewal = 0;
let isAskingTabs = false;

/** Starts the session from a one-time link, from this tab's storage or from another tab, if possible. */
export async function restoreSession() {
  if (await redeemLink()) return;
  // The stored token's remaining time and the list of managers may be out of date.
  if (session.identity) refreshIdentity();
  else await askOtherTabs();
}

/** Signs in with the code in the URL's fragment, and returns whether that succeeded. */
export async function redeemLink() {
  const code = new URLSearchParams(location.hash.slice(1)).get("code");
  if (code === null) return false;
  history.replaceState(null, "", location.pathname + location.search);
  try {
    start(await send({ method: "POST", path: "/sign-in/redeem", body: { code }, token: null, key: null }));
    return true;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const used = 'This sign-in link has expired or was already used. Run "quorate dashboard" for a new one.';
    setSession(session.identity, error.status === 401 ? used : error.message);
    return false;
  }
}

/**
 * Exchanges an API token for a browser token. The API token is not kept.
 * @param {string} token
 */
export async function signIn(token) {
  if (!/^[!-~]+$/.test(token)) throw new Error("This is not an API token. Paste the token alone, without spaces.");
  start(await issue(token));
}

/** Ends the session in all tabs. */
export function signOut() {
  tabs.postMessage({ type: "sign-out" });
  setSession(null);
}

/** @param {string} token */
function issue(token) {
  return send({ method: "POST", path: "/sign-in/tokens", token, key: null });
}

/** @param {import("./session.js").Identity} identity */
function start(identity) {
  setSession(identity);
  clearTimeout(renewal);
  if (identity.expires_at < identity.renewable_until) renewal = setTimeout(renew, identity.expires_in_seconds * 500);
}

/** Replaces the browser token with one that has its full lifetime. */
export function renew() {
  return update(issue);
}

function refreshIdentity() {
  return update(async (token) => ({ ...(await get("/sign-in")), token }));
}

/** @param {(token: string) => Promise<import("./session.js").Identity>} read */
async function update(read) {
  const token = session.identity?.token;
  if (!token) return;
  try {
    const identity = await read(token);
    if (session.identity?.token === token) start(identity);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.transient) renewal = setTimeout(renew, RENEWAL_RETRY);
  }
}

async function askOtherTabs() {
  isAskingTabs = true;
  tabs.postMessage({ type: "ask" });
  await new Promise((resolve) => {
    setTimeout(resolve, HAND_OVER_WAIT);
    session.events.addEventListener("change", resolve, { once: true });
  });
}

tabs.addEventListener("message", ({ data }) => {
  if (data.type === "ask" && session.identity) tabs.postMessage({ type: "share", identity: session.identity });
  if (data.type === "sign-out") setSession(null);
  // A busy tab may answer after the sign-in form has appeared.
  if (data.type === "share" && isAskingTabs) {
    setSession(data.identity);
    refreshIdentity();
  }
});
session.events.addEventListener("change", () => {
  isAskingTabs = false;
});
