// Logs in and out (see sessions.py). The login form is a dialog over the page, so unsaved input is not lost.

import { here, setQuery } from "../lib/addresses.js";
import { api, KEY, send, sessionHeader, whenLoggedOut } from "../lib/api.js";
import { modal } from "../lib/dialog.js";
import { byId, fill, h } from "../lib/dom.js";
import { keepOnlyDraftsOf } from "../lib/drafts.js";
import { setServerTime } from "../lib/time.js";
import { announce, command, field, notice, shortUserName } from "../lib/widgets.js";
import { continueSingleSignOn, goToProvider, isSingleSignOnEnabled, openProviderInNewTab } from "./single_sign_on.js";

const SESSION = "/orchestr8/v1/session";
const LOGGED_OUT = "orchestr8.loggedOut"; // stops a client certificate from logging straight back in
const NOT_ENDED =
  "This browser is logged out, but the session could not be ended, because the masters did not confirm the logout. " +
  "Any copy of the session still works.";
const LOGOUT_MS = 3_000;
const RENEW_MS = 4 * 60_000;
/** @type {{promise: Promise<unknown>, done(): void} | null} The open login dialog. */
let pendingLogin = null;

/** The current session: `user`, `namespaces`, `everywhere`, and a login link for each other master. */
export const session = { masters: [] };

/** Returns the name under which the pages show the current user. */
export const userName = () => shortUserName(session.user);

/** Resolves once a user is logged in, by single sign-on, a link, an existing session, a certificate or the form. */
export async function startSession() {
  const refusal = (await useSingleSignOn()) || (await useLink());
  const isIn =
    session.user ||
    (localStorage.getItem(KEY) && (await succeeds(renew()))) ||
    (!localStorage.getItem(LOGGED_OUT) && (await succeeds(logIn(SESSION))));
  if (!isIn) await promptForLogin(refusal);
  else reportFailedLogin(refusal);
  whenLoggedOut(logInAgain);
  addEventListener("storage", ({ key }) => {
    if (key !== LOGGED_OUT || !localStorage.getItem(key)) return;
    keepOnlyDraftsOf("");
    location.reload();
  });
  addEventListener("storage", ({ key }) => key === KEY && succeeds(renew()));
  setInterval(() => refresh().then(findMasters), RENEW_MS);
  findMasters();
}

/** Redeems the login code in the URL, if there is one. Resolves to an error message, or "". */
export async function useLink(code = here().query.get("login")) {
  if (!code) return "";
  setQuery({ login: "" });
  return logIn("/ui/login", { "orchestr8-login": encodeURIComponent(code) }).then(
    () => "",
    (error) => error.message,
  );
}

/** Reports a login that failed in a browser that already has a session. `reason` may be "". */
export function reportFailedLogin(reason) {
  if (reason) announce(`You are still logged in as ${userName()}, because the new login failed: ${reason}`, "bad");
}

/** Completes a login that returns from the identity provider. Resolves to an error message, or "". */
async function useSingleSignOn() {
  try {
    const started = await continueSingleSignOn();
    if (started) storeSession(started);
    // Missing groups matter only to a user who is left without access.
    if (started?.warning && !started.namespaces.length) announce(`Single sign-on: ${started.warning}`, "bad");
    return "";
  } catch (error) {
    return singleSignOnFailure(error);
  }
}

function singleSignOnFailure(error) {
  return `Single sign-on failed: ${error.message}`;
}

/** Renews the session and picks up new namespaces. The header already reports an unreachable master. */
export function refresh() {
  return renew().catch((error) => error.status === 401 && logInAgain());
}

export async function logOut() {
  const options = { method: "DELETE", headers: sessionHeader(), signal: AbortSignal.timeout(LOGOUT_MS) };
  const isEnded = await send(SESSION, options).then(
    () => true,
    (error) => error.status === 401,
  );
  // Without a quorum the masters cannot record the logout, but removing the key still logs this browser out.
  localStorage.removeItem(KEY);
  localStorage.setItem(LOGGED_OUT, "true");
  keepOnlyDraftsOf("");
  if (!isEnded) {
    // A reload would replace the warning with the browser's error page.
    byId("frame", HTMLElement).hidden = true;
    document.querySelector("main")?.replaceChildren();
    await promptForLogin(NOT_ENDED);
  }
  location.reload();
}

/** Resolves to whether a rejected request should be retried. It should not be if the session is still valid. */
async function logInAgain() {
  if (
    !pendingLogin &&
    (await renew().then(
      () => true,
      (error) => error.status !== 401,
    ))
  )
    return false;
  await promptForLogin("Your session has expired. Log in again to continue where you left off.");
  findMasters();
  return true;
}

async function findMasters() {
  const { masters } = await api.get(`${SESSION}/masters`).catch(() => session);
  session.masters = masters.toSorted((one, other) => one.name.localeCompare(other.name));
}

async function logIn(path, headers) {
  storeSession(await (await send(path, { method: "POST", headers })).json());
}

async function renew() {
  storeSession(await (await send(SESSION, { headers: sessionHeader() })).json());
}

function storeSession({ key, time, ...about }) {
  localStorage.removeItem(LOGGED_OUT);
  localStorage.setItem(KEY, key);
  setServerTime(time);
  keepOnlyDraftsOf(about.user);
  if (session.user && session.user !== about.user) location.reload(); // never show one user's data to another
  Object.assign(session, about);
  pendingLogin?.done();
}

function succeeds(promise) {
  return promise.then(
    () => true,
    () => false,
  );
}

function promptForLogin(reason) {
  if (pendingLogin) return pendingLogin.promise;
  const errors = h("div", { role: "alert" }, reason && notice("warn", reason));
  const secret = h("input", { type: "password", required: true, autocomplete: "off", autofocus: true });
  const refused = (text) => text && fill(errors, notice("bad", text));
  const failed = (text) => (error) => refused(error.status === 401 ? text : error.message);
  const onsubmit = async (event) => {
    event.preventDefault();
    const text = secret.value.replace(/\s/g, "");
    const code = text.match(/[?&]login=([\w-]+)/)?.[1];
    if (code) return refused(await useLink(code));
    const authorization = `Bearer ${encodeURIComponent(text)}`;
    await logIn(SESSION, { authorization }).catch((error) =>
      refused(error.message === "Unauthorized" ? "This token is invalid or has expired." : error.message),
    );
  };
  const byCertificate = () =>
    logIn(SESSION).catch(failed("Your browser did not send a certificate that the cluster accepts."));
  const form = h(
    "form",
    { class: "stack", onsubmit },
    errors,
    h("p", "Run this command to get a login link with the permissions of your kubeconfig:"),
    command("orchestr8 dashboard"),
    field("Link or token", secret, "Open the link, or paste it here. A ServiceAccount token also works."),
    h(
      "div",
      { class: "row end" },
      h("button", { type: "button", onclick: byCertificate }, "Use my certificate"),
      h("button", { class: "primary" }, "Log in"),
    ),
  );
  const byProvider = () =>
    session.user ? openProviderInNewTab() : goToProvider().catch((error) => refused(singleSignOnFailure(error)));
  const providerButton = h("button", { type: "button", class: "primary", onclick: byProvider }, "Use single sign-on");
  succeeds(isSingleSignOnEnabled().then((isEnabled) => isEnabled && errors.after(providerButton)));
  const element = modal("Log in to orchestr8", form, "login");
  element.setAttribute("closedby", "none");
  element.addEventListener("cancel", (event) => event.preventDefault());
  const promise = new Promise((resolve) => element.addEventListener("close", resolve)).then(() => {
    pendingLogin = null;
    return isDone || promptForLogin(reason);
  });
  let isDone = false;
  const done = () => {
    isDone = true;
    element.close();
  };
  pendingLogin = { promise, done };
  return promise;
}
