// Starts the dashboard: logs in, renders the frame around the pages, and keeps the header up to date.

import { listenToKeys, openPalette, showKeys } from "./frame/keys.js";
import { MORE, usablePages } from "./frame/pages.js";
import { showPage } from "./frame/router.js";
import { logOut, refresh, reportFailedLogin, session, startSession, useLink, userName } from "./frame/session.js";
import { here, href, setQuery } from "./lib/addresses.js";
import { connectionState, isPaused, setPaused, watchConnection } from "./lib/connection.js";
import { byId, fill, h, svg } from "./lib/dom.js";
import { followProblems, subscribeSoon } from "./lib/live.js";
import { joinStream } from "./lib/stream.js";
import { updateAges } from "./lib/time.js";
import { announce, status } from "./lib/widgets.js";

const NAMESPACE = "orchestr8.namespace";
const part = (id) => byId(id, HTMLElement);
const namespaceSelect = byId("namespace", HTMLSelectElement);
const problemCount = h("span", { class: "badge", hidden: true });
let stateBefore = "connecting";
let mastersBefore;
/** @type {ApiObject[]} The pages that the user can use in the selected namespace. */
let pages = [];

await startSession();
let namespace = sessionStorage.getItem(NAMESPACE) ?? "";
await joinStream();
subscribeSoon();
drawFrame();
watchConnection(drawConnection);
drawConnection(connectionState());
followProblems(drawProblemCount);
listenToKeys(() => ({ namespace, pages }));
addEventListener("hashchange", async () => {
  if (here().query.has("login")) reportFailedLogin(await useLink());
  show({ takeFocus: true });
});
show({ takeFocus: false });

function show(how) {
  namespace = here().query.get("namespace") ?? namespace;
  if (!session.everywhere && !session.namespaces.includes(namespace)) namespace = session.namespaces[0] ?? "default";
  sessionStorage.setItem(NAMESPACE, namespace);
  drawNamespaces();
  part("menu-button").ariaExpanded = "false";
  drawMenu();
  showPage(namespace, how);
}

function drawNamespaces() {
  const names = [...new Set([...(session.everywhere ? [""] : []), ...session.namespaces, namespace])];
  if (names.join() !== [...namespaceSelect.options].map(({ value }) => value).join() || !namespaceSelect.length) {
    fill(
      namespaceSelect,
      names.map((name) => h("option", { value: name }, name || "All namespaces")),
    );
  }
  namespaceSelect.value = namespace;
}

async function drawMenu() {
  const asked = namespace;
  const usable = await usablePages(namespace);
  if (asked !== namespace) return;
  if (usable.length !== pages.length || usable.some((page) => !pages.includes(page))) drawLinks(usable);
  pages = usable;
  for (const each of [namespaceSelect, part("find"), part("pause")]) each.hidden = !pages.length;
  for (const link of part("pages").querySelectorAll("a")) {
    link.ariaCurrent = link.getAttribute("href") === href(here().parts[0] ?? "apps") ? "page" : null;
    if (link.ariaCurrent) link.closest("details")?.setAttribute("open", "");
  }
}

function drawLinks(usable) {
  const link = ({ name, title, icon }) => {
    const picture = svg("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: icon }));
    return h("li", h("a", { href: href(name) }, picture, title, name === "problems" && problemCount));
  };
  const groups = Object.entries(
    Object.groupBy(
      usable.filter((page) => page.group),
      (page) => page.group,
    ),
  );
  fill(
    part("pages"),
    groups.map(([group, own = []]) => {
      const links = h("ul", { "aria-label": group }, own.map(link));
      return group === MORE ? h("details", { "data-key": group }, h("summary", group), links) : [h("p", group), links];
    }),
  );
}

function drawFrame() {
  fill(part("user"), userName());
  part("skip").onclick = () => document.querySelector("main")?.focus();
  part("menu-button").onclick = () => {
    part("menu-button").ariaExpanded = String(part("menu-button").ariaExpanded !== "true");
  };
  part("find").onclick = () => openPalette(namespace, pages);
  part("keys").onclick = () => showKeys(pages);
  part("log-out").onclick = logOut;
  part("pause").onclick = () => {
    setPaused(!isPaused());
    part("pause").ariaPressed = String(isPaused());
  };
  namespaceSelect.onfocus = () => refresh().then(drawNamespaces);
  namespaceSelect.onchange = () => {
    namespace = namespaceSelect.value;
    setQuery({ namespace });
    show({ takeFocus: false });
  };
  part("frame").hidden = false;
}

function drawConnection({ name, tone, text, master, revision }) {
  if (part("connection").textContent !== text) fill(part("connection"), status(tone, text));
  if (master) part("connection").title = `Master ${master}, revision ${revision}`;
  if (!isPaused() && !document.hidden) updateAges();
  if (name !== stateBefore && (stateBefore !== "connecting" || name !== "live"))
    announce(`Connection: ${text}`, "spoken");
  // A hidden tab that reads the stream may be waiting for a login.
  if (name !== stateBefore && name === "stale") refresh();
  if (name !== stateBefore || session.masters !== mastersBefore) drawLostContact(name, master);
  [stateBefore, mastersBefore] = [name, session.masters];
}

function drawLostContact(state, master) {
  const problem = {
    reconnecting: "is not responding",
    stale: "is slow or not responding",
    "no quorum": "has no quorum",
  }[state];
  const warning = `${master ? `Master ${master}` : "The master"} ${problem}. This page shows the last known state, which may no longer be true.`;
  document.body.classList.toggle("outdated", Boolean(problem));
  part("elsewhere").hidden = !problem;
  fill(part("elsewhere"), problem && h("span", warning), session.masters.map(moveButton));
}

/** Returns a button that opens this page on another master. Cookies are per host, so it uses a login link. */
function moveButton({ name, server, code }) {
  const onclick = () => {
    const { parts, query } = here();
    location.assign(
      `${server}/ui/${href(...parts, { query: { ...Object.fromEntries(query), namespace, login: code } })}`,
    );
  };
  return h("button", { type: "button", onclick }, `Continue on ${name}`);
}

function drawProblemCount({ total: all, problems }) {
  const total = all - problems.filter(({ causedBy }) => causedBy).length; // one for each card
  const before = problemCount.textContent;
  if (before && Number(before) !== total) announce(`Problems: ${total || "none"}`, "spoken");
  fill(problemCount, total);
  problemCount.hidden = !total;
  problemCount.classList.toggle(
    "bad",
    problems.some(({ severity }) => severity === "failure"),
  );
}
