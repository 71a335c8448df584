// Signing in by password or one-time link, and signing out.

import { get, post, remove } from "./lib/api.js";
import { h } from "./lib/dom.js";
import { form, input } from "./lib/forms.js";
import { address, currentRoute } from "./lib/route.js";
import { state, update } from "./lib/state.js";
import { broadcast } from "./lib/stream.js";
import { banner, card, code, hint } from "./lib/widgets.js";

const NEEDS_HTTPS =
  "Signing in needs HTTPS or a loopback address. " +
  "Set listen.http.cert and listen.http.key, or forward the port with ssh -L.";
const NO_COOKIE = "The browser has rejected the session's cookie. Allow cookies, or use HTTPS.";

export async function resumeSession() {
  const linkCode = takeLinkCode();
  const report = (error) => update({ notice: { text: error.message, tone: "bad" } });
  if (!isSecureContext) return;
  if (linkCode) state.session = await signIn({ code: linkCode }).catch(report);
  state.session ??= await currentSession().catch(report);
}

export async function signOut() {
  await remove("session");
  broadcast("signedOut");
}

export function signInPage() {
  const content = card(
    "Sign in",
    isSecureContext ? passwordForm() : banner("bad", NEEDS_HTTPS),
    h("div", { role: "alert" }, state.notice && banner("bad", state.notice.text)),
    hint("No password? Run ", code("outpost console"), " on the node for a one-time link."),
  );
  return h("main.entrance", {}, h("h1.brand", {}, "Outpost"), content);
}

function passwordForm() {
  const secret = { type: "password", autocomplete: "current-password", required: true };
  return form(
    "Sign in",
    (credentials) => signIn(credentials).then(() => location.reload()),
    input("Name", "name", { autocomplete: "username", required: true, autofocus: true }),
    input("Password", "password", secret),
  );
}

function takeLinkCode() {
  const { view, params } = currentRoute();
  // Each release of `outpost console` prints this address, and means the start page.
  const target = location.hash.startsWith("#cluster?") ? "devices" : view;
  if (params.code) history.replaceState(null, "", address(target, { ...params, code: null }));
  return params.code;
}

async function signIn(credentials) {
  await post("session", {}, JSON.stringify(credentials));
  const session = await currentSession();
  if (!session) throw new Error(NO_COOKIE);
  return session;
}

function currentSession() {
  return get("session").catch((error) => (error.status === 401 ? null : Promise.reject(error)));
}
