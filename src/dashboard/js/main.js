// The entry point: signs in, and keeps the open view in step with the URL and the session.

import { connectionState } from "./api/connection.js";
import { refreshOnEvents } from "./api/resource.js";
import { session } from "./api/session.js";
import { redeemLink, restoreSession } from "./api/sign-in.js";
import { watchCluster } from "./app/cluster.js";
import { frame } from "./app/frame.js";
import { closeView, preloadView, showView } from "./app/outlet.js";
import { listenForShortcuts } from "./app/shortcuts.js";
import { signInForm } from "./app/sign-in-form.js";
import { mount, redraw } from "./core/dom.js";
import { startRouter } from "./core/router.js";
import { closeDialog } from "./ui/dialog.js";

/** @type {{scope: AbortController, tokenId: string} | null} */
let signedIn = null;

function followSession() {
  const tokenId = session.identity?.token_id;
  redraw();
  if (tokenId === signedIn?.tokenId) return;
  signedIn?.scope.abort();
  signedIn = null;
  closeDialog();
  closeView();
  if (!tokenId) return;
  signedIn = { scope: new AbortController(), tokenId };
  const { signal } = signedIn.scope;
  showView();
  watchCluster(signal);
  refreshOnEvents(signal);
  listenForShortcuts(signal);
}

preloadView();
await restoreSession();
session.events.addEventListener("change", followSession);
addEventListener("hashchange", redeemLink);
startRouter(() => signedIn && showView());
followSession();
mount(document.body, () => {
  document.body.dataset.connection = connectionState();
  return signedIn ? frame() : signInForm();
});
// Ages such as "4s ago" change without any other cause.
setInterval(redraw, 1000);
