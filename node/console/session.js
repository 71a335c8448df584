// Signing in by password, one-time link or OpenID Connect, and signing out.

import { get, post, put, remove } from "./lib/api.js";
import { h } from "./lib/dom.js";
import { forgetDrafts } from "./lib/drafts.js";
import { form, input } from "./lib/forms.js";
import { address, currentRoute } from "./lib/route.js";
import { state, update } from "./lib/state.js";
import { broadcast } from "./lib/stream.js";
import { banner, card, code, hint } from "./lib/widgets.js";

const NEEDS_HTTPS =
  "Signing in needs HTTPS or a loopback address. " +
  "Set listen.http.cert and listen.http.key, or forward the port with ssh -L.";
const NO_COOKIE = "The browser has rejected the session's cookie. Allow cookies, or use HTTPS.";

// The view to which a person returns from the provider.
const RETURN_KEY = "outpost.return";

let providerLabel = null;

const report = (error) => update({ notice: { text: error.message, tone: "bad" } });

export async function resumeSession() {
  const returned = takeProviderAnswer();
  const linkCode = takeLinkCode();
  if (!isSecureContext) return;
  if (linkCode) state.session = await signIn({ code: linkCode }).catch(report);
  if (returned) state.session = await finishAtProvider(returned).catch(report);
  state.session ??= await currentSession().catch(report);
  if (!state.session) providerLabel = (await get("session/provider").catch(() => ({}))).label;
}

export async function signOut() {
  await remove("session");
  forgetDrafts();
  broadcast("signedOut");
}

export function signInPage() {
  const content = card(
    "Sign in",
    providerLabel && form(`Sign in with ${providerLabel}`, goToProvider),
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

async function goToProvider() {
  const { url } = await post("session/provider");
  sessionStorage.setItem(RETURN_KEY, location.hash);
  location.assign(url);
}

/** The query with which the provider has sent the browser back. It leaves the address and the history. */
function takeProviderAnswer() {
  const answer = Object.fromEntries(new URLSearchParams(location.search));
  if (!answer.state || !(answer.code || answer.error)) return null;
  history.replaceState(null, "", location.pathname + (sessionStorage.getItem(RETURN_KEY) ?? ""));
  sessionStorage.removeItem(RETURN_KEY);
  return answer;
}

async function finishAtProvider({ code, state, iss, error }) {
  // Anybody can make a link with an error, so the page shows no free text from it.
  const word = error?.match(/^\w{1,40}$/)?.[0] ?? "an error";
  if (error) throw new Error(`The provider has ended the sign-in with ${word}.`);
  await put("session/provider", {}, JSON.stringify({ code, state, iss }));
  return openedSession();
}

function takeLinkCode() {
  const { view, params } = currentRoute();
  if (params.code) history.replaceState(null, "", address(view, { ...params, code: null }));
  return params.code;
}

async function signIn(credentials) {
  await post("session", {}, JSON.stringify(credentials));
  return openedSession();
}

async function openedSession() {
  const session = await currentSession();
  if (!session) throw new Error(NO_COOKIE);
  return session;
}

function currentSession() {
  return get("session").catch((error) => (error.status === 401 ? null : Promise.reject(error)));
}
