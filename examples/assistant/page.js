// The chat's page, which chat.py inlines into page.html. GET reads the history, POST streams an answer, and DELETE stops it.

/** @typedef {{role: "user" | "assistant", text: string}} Turn */
/** @typedef {{id: string, text: string}} Question */

const RETRY_MILLIS = 1000;
const MAX_FAILURES = 60;

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const input = /** @type {HTMLInputElement} */ (element("text"));
const randomId = () => crypto.getRandomValues(new BigUint64Array(2)).join("-");
const pause = () => new Promise((resolve) => setTimeout(resolve, RETRY_MILLIS));

const { issuer, clientId = "" } = document.body.dataset;
const root = `${location.origin}${location.pathname.replace(/\/?$/, "/")}`;

// The gateway maps `@me` to the key of the signed-in user. Without sign-in, only an unguessable key keeps a conversation private.
if (!issuer) localStorage.chatKey ??= randomId();
const url = root + (issuer ? "@me" : localStorage.chatKey);

/** @type {Question | null} The question that is being answered. It survives a reload. */
let pending = JSON.parse(sessionStorage.chatPending ?? "null");
let refreshTimer = 0;

/** @param {string} text */
function showStatus(text) {
  element("status").textContent = text;
}

/** @param {ArrayBuffer | Uint8Array} bytes */
function base64url(bytes) {
  const text = btoa(String.fromCharCode(...new Uint8Array(bytes)));
  return text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** @returns {Promise<{authorization_endpoint: string, token_endpoint: string}>} */
async function discover() {
  const response = await fetch(`${issuer?.replace(/\/$/, "")}/.well-known/openid-configuration`);
  if (!response.ok) throw new Error(`the issuer responded with ${response.status}`);
  return response.json();
}

/** Starts the authorization code flow with PKCE (RFC 7636). The issuer redirects back to this page. */
async function beginSignIn() {
  const [state, verifier] = [randomId(), base64url(crypto.getRandomValues(new Uint8Array(32)))];
  const target = new URL((await discover()).authorization_endpoint);
  const parameters = {
    response_type: "code",
    client_id: clientId,
    redirect_uri: root,
    scope: "openid email profile",
    state,
    nonce: randomId(),
    code_challenge: base64url(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier))),
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(parameters)) target.searchParams.set(name, value);
  sessionStorage.chatSignIn = JSON.stringify({ state, verifier });
  location.assign(target);
}

/** Exchanges the code in the page's URL, if there is one, for an ID token. The gateway verifies that token on every request. */
async function finishSignIn() {
  const query = new URLSearchParams(location.search);
  if (!query.has("state")) return;
  const begun = JSON.parse(sessionStorage.chatSignIn ?? "null");
  sessionStorage.removeItem("chatSignIn");
  history.replaceState(null, "", root);
  if (query.get("state") !== begun?.state) throw new Error("it was not started on this page");
  const code = query.get("code");
  if (!code) throw new Error(query.get("error_description") ?? query.get("error") ?? "the issuer returned no code");
  const form = { grant_type: "authorization_code", client_id: clientId, redirect_uri: root, code, code_verifier: begun.verifier };
  const response = await fetch((await discover()).token_endpoint, { method: "POST", body: new URLSearchParams(form) });
  const tokens = await response.json();
  if (!tokens.id_token) throw new Error(tokens.error_description ?? tokens.error ?? "the issuer returned no ID token");
  sessionStorage.chatToken = tokens.id_token;
}

/** @param {Error} error */
function showSignInFailure(error) {
  showStatus(`The sign-in failed: ${error.message}`);
}

const isSignedOut = () => Boolean(issuer) && !sessionStorage.chatToken;

function showAccount() {
  element("sign-in").hidden = !isSignedOut();
  element("sign-out").hidden = !issuer || isSignedOut();
  element("form").hidden = isSignedOut();
}

/** @param {string} reason */
function signOut(reason) {
  sessionStorage.removeItem("chatToken");
  element("turns").replaceChildren();
  showAccount();
  showStatus(reason);
}

/**
 * Sends a request to the user's key. If the gateway refuses the ID token, for example after its expiry, the user is signed out.
 * @param {{method?: string, body?: string, headers?: Record<string, string>}} options
 * @param {string} query
 */
async function call(options = {}, query = "") {
  const headers = { ...options.headers };
  if (issuer) headers.Authorization = `Bearer ${sessionStorage.chatToken}`;
  const response = await fetch(url + query, { ...options, headers });
  if (issuer && [401, 403].includes(response.status)) signOut((await response.clone().json()).detail);
  return response;
}

/** @param {Question | null} question */
function setPending(question) {
  pending = question;
  sessionStorage.chatPending = JSON.stringify(question);
  element("send").hidden = question !== null;
  element("stop").hidden = question === null;
  element("turns").ariaBusy = String(question !== null);
}

/** @param {Turn} turn */
function bubble({ role, text }) {
  return Object.assign(document.createElement("p"), { className: role, textContent: text });
}

function scrollToEnd() {
  element("turns").scrollTop = element("turns").scrollHeight;
}

/** Shows the committed history. It is read again only when a reminder is due, so an open page lets the agent sleep. */
async function refresh() {
  if (isSignedOut()) return;
  const before = pending;
  /** @type {{turns: Turn[], next_reminder_seconds: number | null} | null} */
  const history = await call()
    .then((response) => (response.ok ? response.json() : null))
    .catch(() => null);
  if (pending !== before || isSignedOut()) return;
  const failure = "The conversation could not be loaded. Trying again…";
  if (history) element("turns").replaceChildren(...history.turns.map(bubble));
  if (!history || element("status").textContent === failure) showStatus(history ? "" : failure);
  scrollToEnd();
  const seconds = history ? history.next_reminder_seconds : 3;
  clearTimeout(refreshTimer);
  if (seconds !== null) refreshTimer = setTimeout(refresh, 1000 * Math.min(Math.max(seconds, 1), 3600));
}

/**
 * Parses server-sent events. `EventSource` cannot send a POST.
 * @param {ReadableStream<Uint8Array<ArrayBuffer>>} body
 * @returns {AsyncGenerator<[string, any]>}
 */
async function* events(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let [rest, name] = ["", ""];
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    const lines = (rest + read.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("event:")) name = line.slice(6).trim();
      if (line.startsWith("data:")) yield [name, JSON.parse(line.slice(5))];
    }
  }
}

/**
 * Sends the question, or joins it if it was sent before. Returns the reply or a problem, or null if the stream broke.
 * @param {Question} question
 * @param {(output: {attempt: number, index: number, chunk: string}) => void} onOutput
 * @returns {Promise<{text?: string, status?: number, code?: string, detail?: string} | null>}
 */
async function post({ id, text }, onOutput) {
  const response = await call({
    method: "POST",
    body: text,
    headers: { Accept: "text/event-stream", "Idempotency-Key": id },
  });
  if (!response.ok || !response.body) return response.json();
  for await (const [name, data] of events(response.body)) {
    if (name === "accepted") showStatus("");
    if (name === "output") onOutput(data);
    if (name === "reply" || name === "error") return data;
  }
  return null;
}

/**
 * Streams the answer into a bubble, through broken connections and timeouts.
 * @param {Question} question
 * @param {HTMLElement} answer
 */
async function stream(question, answer) {
  let [shownAttempt, next] = [0, 0];
  for (let failures = 0; failures < MAX_FAILURES; failures++) {
    const result = await post(question, ({ attempt, index, chunk }) => {
      // A new attempt starts its answer from the beginning.
      if (attempt > shownAttempt) [shownAttempt, next, answer.textContent] = [attempt, 0, ""];
      if (attempt < shownAttempt || index < next) return;
      answer.append(index > next ? `…${chunk}` : chunk);
      next = index + 1;
      scrollToEnd();
    }).catch(() => null);
    if (result && ![429, 503, 504].includes(result.status ?? 200)) return result;
    showStatus("Reconnecting…");
    await pause();
  }
  return { code: "unreachable", detail: "The assistant cannot be reached. It may still answer." };
}

/** @param {Question} question */
async function ask(question) {
  clearTimeout(refreshTimer);
  setPending(question);
  const answer = bubble({ role: "assistant", text: "" });
  element("turns").append(bubble({ role: "user", text: question.text }), answer);
  scrollToEnd();
  const { code, detail, text = "" } = await stream(question, answer);
  answer.textContent = text;
  if (code && code !== "reply_expired") {
    showStatus(
      { request_cancelled: "Stopped.", request_failed: "The model is not available. Try again." }[code] ?? detail ?? code,
    );
    input.value ||= question.text;
  }
  await refresh();
  // The reply to "Forget me" is in no history.
  if (text && !element("turns").hasChildNodes()) showStatus(text);
  setPending(null);
  input.focus();
}

element("form").addEventListener("submit", (event) => {
  event.preventDefault();
  const text = input.value.trim();
  if (!text || element("send").hidden) return;
  input.value = "";
  ask({ id: randomId(), text });
});

element("stop").addEventListener("click", async () => {
  const question = pending;
  // The DELETE gets 404 if it overtakes its POST.
  while (question && question === pending) {
    const response = await call({ method: "DELETE" }, `?request=${question.id}`).catch(() => null);
    if (response?.ok || response?.status === 409) return;
    await pause();
  }
});

element("sign-in").addEventListener("click", () => beginSignIn().catch(showSignInFailure));

element("sign-out").addEventListener("click", () => {
  // The next user must not send this user's question again. The reload closes the stream of its answer.
  setPending(null);
  signOut("");
  location.reload();
});

async function start() {
  if (issuer) await finishSignIn().catch(showSignInFailure);
  showAccount();
  await refresh();
  if (pending && !isSignedOut()) await ask(pending);
  else setPending(null);
}

start();
