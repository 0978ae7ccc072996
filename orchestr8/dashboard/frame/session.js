// Logs in and out (sessions.py). The login is a dialog above the page, so nothing that was typed there is lost.

import { here, setQuery } from "../lib/addresses.js";
import { api, KEY, send, sessionHeader, whenLoggedOut } from "../lib/api.js";
import { modal } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { setServerTime } from "../lib/time.js";
import { command, field, notice } from "../lib/widgets.js";

const SESSION = "/orchestr8/v1/session";
const LOGGED_OUT = "orchestr8.loggedOut"; // or a certificate would log in again at once
const RENEW_MS = 4 * 60_000;
let asking = null;

/** Has `user`, `namespaces`, `everywhere`, and in `masters` a link to each other master. */
export const session = { masters: [] };

/** Resolves when somebody is logged in: by the link in the address, an earlier session, a certificate, or by asking. */
export async function beginSession() {
  const refusal = await useLink();
  const isIn =
    session.user ||
    (localStorage.getItem(KEY) && (await succeeds(renew()))) ||
    (!localStorage.getItem(LOGGED_OUT) && (await succeeds(logIn(SESSION))));
  if (!isIn) await ask(refusal);
  whenLoggedOut(logInAgain);
  addEventListener("storage", ({ key }) => key === LOGGED_OUT && localStorage.getItem(key) && location.reload());
  addEventListener("storage", ({ key }) => key === KEY && succeeds(renew()));
  setInterval(() => refresh().then(findMasters), RENEW_MS);
  findMasters();
}

/** Spends the code in the address, if there is one. Returns why that failed, or "". */
export async function useLink(code = here().query.get("login")) {
  if (!code) return "";
  setQuery({ login: "" });
  return logIn("/ui/login", { "orchestr8-login": encodeURIComponent(code) }).then(
    () => "",
    (error) => error.message,
  );
}

/** Renews the session, and learns of new namespaces. A master that does not answer shows in the header. */
export function refresh() {
  return renew().catch((error) => error.status === 401 && logInAgain());
}

export async function logOut() {
  // Without a quorum the masters cannot note it. Without its key, this browser is logged out all the same.
  await succeeds(send(SESSION, { method: "DELETE", headers: sessionHeader(), signal: AbortSignal.timeout(3_000) }));
  localStorage.removeItem(KEY);
  localStorage.setItem(LOGGED_OUT, "true");
  location.reload();
}

/** Resolves to whether a refused request is worth sending again: it is not if the session was never the reason. */
async function logInAgain() {
  if (!asking && (await renew().then(() => true, (error) => error.status !== 401))) return false;
  await ask("Your session has ended. The page stays as it is.");
  findMasters();
  return true;
}

async function findMasters() {
  const { masters } = await api.get(`${SESSION}/masters`).catch(() => session);
  session.masters = masters.toSorted((one, other) => one.name.localeCompare(other.name));
}

async function logIn(path, headers) {
  take(await (await send(path, { method: "POST", headers })).json());
}

async function renew() {
  take(await (await send(SESSION, { headers: sessionHeader() })).json());
}

function take({ key, time, ...about }) {
  localStorage.removeItem(LOGGED_OUT);
  localStorage.setItem(KEY, key);
  setServerTime(time);
  if (session.user && session.user !== about.user) location.reload(); // nobody is shown what another one may see
  Object.assign(session, about);
  asking?.done();
}

function succeeds(promise) {
  return promise.then(
    () => true,
    () => false,
  );
}

function ask(reason) {
  if (asking) return asking.promise;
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
    await logIn(SESSION, { authorization }).catch(failed("This token is not valid here, or has expired."));
  };
  const byCertificate = () => logIn(SESSION).catch(failed("This browser sent no certificate that the cluster accepts."));
  const form = h(
    "form",
    { class: "stack", onsubmit },
    errors,
    h("p", "This command prints a link that logs you in, with the rights of your kubeconfig:"),
    command("orchestr8 dashboard"),
    field("Link or token", secret, "Open the link, or paste it here. A token of a ServiceAccount works too."),
    h(
      "div",
      { class: "row end" },
      h("button", { type: "button", onclick: byCertificate }, "Use my certificate"),
      h("button", { class: "primary" }, "Log in"),
    ),
  );
  const element = modal("Log in to orchestr8", form, "login");
  element.setAttribute("closedby", "none");
  element.addEventListener("cancel", (event) => event.preventDefault());
  asking = {};
  asking.promise = new Promise((resolve) => element.addEventListener("close", resolve)).then(() => {
    asking = null;
    return isDone || ask(reason);
  });
  let isDone = false;
  asking.done = () => {
    isDone = true;
    element.close();
  };
  return asking.promise;
}
