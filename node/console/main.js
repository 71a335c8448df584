// Starts the console: the session, then the stream and the view.

import { frame } from "./frame.js";
import { showDialog } from "./lib/dialog.js";
import { patch } from "./lib/dom.js";
import { ignoreRepeatedPresses } from "./lib/presses.js";
import { currentRoute } from "./lib/route.js";
import { on, state } from "./lib/state.js";
import { broadcast, startStream } from "./lib/stream.js";
import { loadOverviewIfDue } from "./overview.js";
import { openPage, page, refreshPage, reloadPageIfDue } from "./page.js";
import { resumeSession, signInPage } from "./session.js";

function draw() {
  if (document.hidden) return;
  patch(document.getElementById("root"), [state.session ? frame(page) : signInPage()]);
  showDialog();
}

async function navigate() {
  // A one-time link that is pasted into an open tab changes only the fragment.
  if (currentRoute().params.code) return location.reload();
  if (!state.session) return;
  const before = page.name;
  await openPage();
  const isFocusLost = document.activeElement === document.body;
  if (page.name !== before || isFocusLost) document.querySelector("h1").focus();
}

await resumeSession();
if (state.session) {
  startStream();
  openPage();
  on("reload", refreshPage);
  on("change", reloadPageIfDue);
  on("change", loadOverviewIfDue);
  on("unauthorized", () => broadcast("signedOut"));
}
ignoreRepeatedPresses();
on("change", draw);
addEventListener("hashchange", navigate);
addEventListener("visibilitychange", draw);
draw();
