// Dry runs that follow a form while the user types.

import { send } from "../../api/client.js";
import { redraw } from "../../core/dom.js";

const TYPING_PAUSE = 350;
const RETRY_DELAY = 2000;

/**
 * The response to the latest request. While `pending`, `data` and `error` belong to an earlier request.
 * @typedef {{pending: boolean, data?: any, error?: import("../../api/client.js").ApiError}} Preview
 */

/** Returns a function that is called on each render, and sends its request whenever that differs from the previous one. */
export function previewer() {
  /** @type {string | null} */
  let latest = null;
  /** @type {Preview} */
  let preview = { pending: true };
  let timer = 0;
  const forget = () => {
    latest = null;
  };

  /** @type {(request: import("../../api/client.js").ApiRequest, identity: string) => Promise<void>} */
  const run = async (request, identity) => {
    const result = await send({ ...request, key: null }).then(
      (data) => ({ data }),
      (error) => ({ error }),
    );
    if (identity !== latest) return;
    preview = { pending: false, ...result };
    // The retry happens in a later render, so it stops when the form is closed.
    if (preview.error?.transient) timer = setTimeout(forget, RETRY_DELAY);
    redraw();
  };

  return (/** @type {import("../../api/client.js").ApiRequest} */ request) => {
    const identity = JSON.stringify(request);
    if (identity !== latest) {
      clearTimeout(timer);
      timer = setTimeout(() => run(request, identity), latest === null ? 0 : TYPING_PAUSE);
      latest = identity;
      preview = { ...preview, pending: true };
    }
    return preview;
  };
}
