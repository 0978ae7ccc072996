// Shows the page for the current URL. A page module exports a function that receives the `page` object created here and
// returns the page's content.

import { here, path, setQuery } from "../lib/addresses.js";
import { ApiError } from "../lib/api.js";
import { connectionState, isOutOfContact, isPaused, watchConnection } from "../lib/connection.js";
import { clean, fill, h } from "../lib/dom.js";
import { follow, followProblems } from "../lib/live.js";
import { missingPermission, permissionFor } from "../lib/permissions.js";
import { command, empty, failure } from "../lib/widgets.js";
import { hasRole, PAGES, pageRefusal } from "./pages.js";
import { session, userName } from "./session.js";

const SLOW_MS = 400; // the previous page stays visible for this long, to avoid flicker
const main = document.querySelector("main");
let shown = new AbortController();
/** @type {AbortSignal | null} */
let unanswered = null; // the signal of a page that failed to load because the master was unreachable
let wasLost = false;

// Browsers do not retry a failed module import until the document is reloaded.
watchConnection(({ name }) => {
  if (wasLost && name === "live" && unanswered?.aborted === false) location.reload();
  wasLost = name === "reconnecting" || (wasLost && name !== "live");
});

addEventListener("unhandledrejection", (event) => {
  // Leaving a page aborts its pending requests, which is not an error.
  if (event.reason?.name === "AbortError") event.preventDefault();
  // A part that the page did not wait for could not be loaded. The frame already reports the reason.
  if (event.reason instanceof TypeError && /\bmodule\b/.test(event.reason.message) && isOutOfContact()) {
    event.preventDefault();
    unanswered = shown.signal;
  }
});

export async function showPage(namespace, { takeFocus }) {
  shown.abort();
  shown = new AbortController();
  const { signal } = shown;
  const {
    parts: [name = "apps", ...parts],
    query,
  } = here();
  const known = PAGES.find((each) => each.name === name);
  const head = new Head(known?.title ?? "Page not found", signal);
  const body = h("div", { class: "stack" });
  const fail = (error) => fill(body, failure(error));
  const slow = setTimeout(() => signal.aborted || fill(main, empty("Loading…")), SLOW_MS);
  try {
    if (!known) throw new Error("There is no dashboard page at this URL.");
    // The page of one object has the namespace in its URL, and checks the permissions there.
    const [isMember, refusal] = await Promise.all([hasRole(), !parts.length && pageRefusal(name, namespace)]);
    if (isMember) {
      if (refusal) throw new ApiError(403, `Your role does not include this page. ${refusal}`);
      const { default: draw } = await import(`../pages/${name}.js`).catch(explainImportFailure);
      signal.throwIfAborted();
      fill(body, await draw(newPage({ parts, query, namespace, signal }, head, fail)));
    } else {
      head.setTitle("You have no role yet");
      fill(body, withoutRole());
    }
  } catch (error) {
    if (known && !signal.aborted && error.status === undefined && error.constructor !== Error) console.error(error);
    if (error.status === 0 && !signal.aborted) unanswered = signal;
    fail(error);
  }
  clearTimeout(slow);
  if (signal.aborted) return;
  fill(main, head.element, body);
  if (takeFocus) {
    scrollTo(0, 0);
    if (!body.contains(document.activeElement)) head.heading.focus({ preventScroll: true });
  }
}

function withoutRole() {
  return h(
    "section",
    { class: "card stack" },
    h("p", "You are logged in as ", h("strong", userName()), ", but this user has no access to anything."),
    h("p", 'Ask an administrator to grant you a role, on the page "Users and access". Then reload this page.'),
  );
}

function explainImportFailure(error) {
  throw connectionState().name === "reconnecting" ? new ApiError(0, "The master is not responding.") : error;
}

function newPage(given, head, fail) {
  const { signal } = given;
  /** @type {Page} */
  const page = {
    ...given,
    user: session.user,
    namespaces: session.namespaces,
    title: (...words) => head.setTitle(...words),
    command: (text) => fill(head.command, text && command(text)),
    actions: (...buttons) => fill(head.actions, buttons),
    problems: (draw) => followProblems(draw, signal),

    setQuery(values) {
      if (signal.aborted) return;
      setQuery(values);
      page.query = here().query;
    },

    async live(listPath, draw, { optional } = {}) {
      const refused = (error) => draw([], error);
      try {
        const missing = optional && (await missingPermission(permissionFor("list", listPath)));
        if (missing) throw new ApiError(403, missing);
        await follow(listPath, draw, signal, optional ? refused : fail);
      } catch (error) {
        if (!optional || error.status === undefined) throw error;
        refused(error);
      }
    },

    liveObject(kind, namespace, name, draw) {
      const selector = new URLSearchParams({ fieldSelector: `metadata.name=${name}` });
      return page.live(`${path(kind, namespace)}?${selector}`, ([object]) => draw(object ?? null));
    },

    async every(seconds, read) {
      await read();
      const warning = h("div", { class: "page-warning" });
      const again = async () => {
        if (signal.aborted) return;
        if (document.hidden || isPaused()) return void setTimeout(again, SLOW_MS);
        try {
          await read();
          warning.remove();
        } catch (error) {
          head.element.append(fill(warning, failure(new Error(`This page is out of date. ${error.message}`))));
        }
        setTimeout(again, seconds * 1000);
      };
      setTimeout(again, seconds * 1000);
    },
  };
  return page;
}

class Head {
  crumbs = h("div", { class: "crumbs" });
  heading = h("h1", { tabindex: -1 });
  actions = h("div", { class: "row" });
  command = h("div", { class: "page-command" });
  element = h("div", { class: "page-head" }, this.crumbs, this.heading, this.actions, this.command);

  constructor(title, signal) {
    this.signal = signal;
    this.setTitle(title);
  }

  setTitle(title, ...crumbs) {
    fill(this.heading, title);
    fill(
      this.crumbs,
      crumbs
        .flat()
        .filter(Boolean)
        .map((each) => h("span", each)),
    );
    if (!this.signal.aborted) document.title = `${clean(this.heading.textContent)} · orchestr8`;
  }
}
