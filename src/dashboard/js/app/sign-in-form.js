// The form for signing in with an API token. The URL stays as it is, so the same view opens afterwards.

import { session } from "../api/session.js";
import { signIn } from "../api/sign-in.js";
import { h } from "../core/dom.js";
import { field } from "../ui/form.js";
import { notice, setTitle } from "../ui/layout.js";
import { commandLine, reasonText } from "../ui/text.js";
import { logo } from "./frame.js";

const values = { token: "" };
let isBusy = false;

/** @param {Event} event */
async function submit(event) {
  event.preventDefault();
  if (isBusy) return;
  isBusy = true;
  try {
    await signIn(values.token.trim());
    values.token = "";
  } catch (error) {
    session.problem = /** @type {Error} */ (error).message;
  }
  isBusy = false;
}

export function signInForm() {
  setTitle("Sign in");
  const help = "The token is exchanged for a short-lived one, and is not stored.";
  const ref = (/** @type {HTMLElement} */ form) => form.querySelector("input")?.focus();
  return h(
    "main.sign-in",
    logo(),
    h(
      "form.card",
      { onsubmit: submit, ref },
      h("h1", "Sign in"),
      session.problem && notice("bad", reasonText(session.problem)),
      h("div.field", h("p.muted", "Run this command to open the dashboard, signed in:"), commandLine(["dashboard"])),
      h("p.divider", "or"),
      field({ name: "token", label: "API token", type: "password", required: true, help }, values),
      h("button.button.primary", { type: "submit", "aria-disabled": isBusy }, "Sign in"),
    ),
  );
}
