// Shows the page that the address names. A page is a function of the `page` that is made here, and returns its content.

import { here, path, setQuery } from "../lib/addresses.js";
import { ApiError } from "../lib/api.js";
import { connectionState, isPaused, watchConnection } from "../lib/connection.js";
import { clean, fill, h } from "../lib/dom.js";
import { follow, followProblems } from "../lib/live.js";
import { command, empty, failure } from "../lib/widgets.js";
import { PAGES } from "./pages.js";
import { session } from "./session.js";

const SLOW_MS = 400; // until then the page before stays, so that nothing flickers
const main = document.querySelector("main");
let shown = new AbortController();
let unanswered = null; // the signal of a page that could not be drawn because the master was gone
let wasLost = false;

// A browser does not ask again for a module that it once failed to get, until it loads the document anew.
watchConnection(({ name }) => {
  if (wasLost && name === "live" && unanswered?.aborted === false) location.reload();
  wasLost = name === "reconnecting" || (wasLost && name !== "live");
});

// Leaving a page cancels what it still waits for.
addEventListener("unhandledrejection", (event) => event.reason?.name === "AbortError" && event.preventDefault());

export async function showPage(namespace, { takeFocus }) {
  shown.abort();
  const { signal } = (shown = new AbortController());
  const { parts: [name = "problems", ...parts], query } = here();
  const known = PAGES.find((each) => each.name === name);
  for (const link of document.querySelectorAll("#menu a")) link.ariaCurrent = link.hash === `#/${name}` ? "page" : null;

  const head = new Head(known?.title ?? "No such page", signal);
  const body = h("div", { class: "stack" });
  const fail = (error) => fill(body, failure(error));
  const slow = setTimeout(() => signal.aborted || fill(main, empty("Loading…")), SLOW_MS);
  try {
    if (!known) throw new Error("The dashboard has no page at this address.");
    const { default: draw } = await import(`../pages/${name}.js`).catch(whyNotLoaded);
    signal.throwIfAborted();
    fill(body, await draw(newPage({ parts, query, namespace, signal }, head, fail)));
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

function whyNotLoaded(error) {
  throw connectionState().name === "reconnecting" ? new ApiError(0, "The master does not answer.") : error;
}

function newPage(given, head, fail) {
  const { signal } = given;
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

    /** Runs `read` now and then again and again. While it fails, the page says that what it shows is old. */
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
    fill(this.crumbs, crumbs.flat().filter(Boolean).map((each) => h("span", each)));
    if (!this.signal.aborted) document.title = `${clean(this.heading.textContent)} · orchestr8`;
  }
}
