// Sends a message or a request, and shows the result.

import { ApiError, randomKey, request } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { duration, plural } from "../../core/format.js";
import { explain } from "../../ui/action.js";
import { field, initialValues } from "../../ui/form.js";
import { icon } from "../../ui/icons.js";
import { card, empty, notice } from "../../ui/layout.js";
import { commandLine, reasonText } from "../../ui/text.js";
import { fileField } from "../content/files.js";
import { parseExact } from "../content/json.js";
import { commandOf, FIELDS, requestOf } from "./compose.js";
import { messageView } from "./message.js";

/** @typedef {{mode: string, isPending?: boolean, response?: any, millis?: number, error?: Error}} Result */

/** @param {{number: number, recipients: number, refused: number, repeated: boolean}} accepted */
function acceptance({ number, recipients, refused, repeated }) {
  const mailboxes = (/** @type {number} */ total) => plural(total, "mailbox", "mailboxes");
  return [
    recipients
      ? notice("ok", `Message ${number} was accepted for ${mailboxes(recipients)}.`, repeated && " It had already been sent.")
      : notice("warn", "The message was accepted, but no mailbox receives it."),
    refused > 0 && notice("warn", `${mailboxes(refused)} rejected it for lack of room.`),
  ];
}

/** @param {Result | null} result */
function resultView(result) {
  if (!result)
    return empty({
      icon: "send",
      title: "Nothing sent yet",
      text: "The receipt of a message, or the reply to a request, appears here.",
    });
  const { mode, isPending, response, millis = 0, error } = result;
  if (isPending) return notice("busy", mode === "request" ? "Waiting for the reply…" : "Sending…");
  if (error instanceof ApiError && error.code === "no_reply") {
    return notice("bad", "No reply arrived in time. A receiver that has already taken the request may still handle it.");
  }
  if (error) {
    const retry = error instanceof ApiError && error.unknown && " Sending the same message again is safe: it keeps its ID.";
    return notice("bad", reasonText(explain(error)), retry);
  }
  return mode === "request" ? [notice("ok", `Replied in ${duration(millis)}.`), messageView(response)] : acceptance(response);
}

/** @type {import("./index.js").Tab} */
export function sendTab(page) {
  /** @type {import("../../ui/form.js").Values} */
  const values = { ...initialValues(Object.values(FIELDS)), to: page.query.get("to") ?? "" };
  /** @type {Result | null} */
  let result = null;
  /** @type {{raw: unknown, key: string} | null} A message with an unknown outcome, whose retry must have the same id. */
  let unresolved = null;

  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (result?.isPending) return;
    const [{ mode }, startedAt] = [values, performance.now()];
    result = { mode, isPending: true };
    try {
      const message = await requestOf(values);
      if (!unresolved || unresolved.raw !== message.raw) unresolved = { raw: message.raw, key: randomKey() };
      const response = parseExact(await (await request({ ...message, key: unresolved.key })).text());
      result = { mode, response, millis: performance.now() - startedAt };
      unresolved = null;
    } catch (error) {
      result = { mode, error: /** @type {Error} */ (error) };
      // A request without a reply has expired, and its id would not send it again.
      if (error instanceof ApiError && error.code === "no_reply") unresolved = null;
    }
  };
  const fields = (/** @type {string[]} */ ...names) => names.map((name) => field(FIELDS[name], values));
  return () =>
    h(
      "div.halves",
      card(
        { title: "New message" },
        h(
          "form.stack",
          { onsubmit },
          fields("to"),
          h("div.field-row", fields("mode", "format", "wait")),
          fields("text"),
          fileField(values, "Or send a file"),
          h(
            "details",
            h("summary", "More options"),
            h("div.stack", h("div.field-row", fields("priority", "key")), fields("headers", "transient")),
          ),
          commandLine(commandOf(values)),
          h(
            "div",
            h("button.button.primary", { type: "submit", "aria-disabled": Boolean(result?.isPending) }, icon("send"), "Send"),
          ),
        ),
      ),
      card({ title: "Result" }, h("div.stack", { role: "status", "aria-label": "Result" }, resultView(result))),
    );
}
