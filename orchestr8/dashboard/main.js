// Starts the dashboard: logs in, renders the frame around the pages, and keeps the header up to date.

import { listenToKeys, openPalette, showKeys } from "./frame/keys.js";
import { MORE, PAGES } from "./frame/pages.js";
import { showPage } from "./frame/router.js";
import { logOut, refresh, session, startSession, useLink } from "./frame/session.js";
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
let namespace = sessionStorage.getItem(NAMESPACE) ?? "";
let stateBefore = "connecting";
let mastersBefore;

await startSession();
await joinStream();
subscribeSoon();
drawFrame();
watchConnection(drawConnection);
drawConnection(connectionState());
followProblems(drawProblemCount);
listenToKeys(() => namespace);
addEventListener("hashchange", async () => {
  if (here().query.has("login")) await useLink();
  show({ takeFocus: true });
});
show({ takeFocus: false });

function show(how) {
  namespace = here().query.get("namespace") ?? namespace;
  if (!session.everywhere && !session.namespaces.includes(namespace)) namespace = session.namespaces[0] ?? "default";
  sessionStorage.setItem(NAMESPACE, namespace);
  drawNamespaces();
  part("menu-button").ariaExpanded = "false";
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

function drawFrame() {
  const link = ({ name, title, icon }) => {
    const picture = svg("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: icon }));
    return h("li", h("a", { href: href(name) }, picture, title, name === "problems" && problemCount));
  };
  const groups = Object.entries(
    Object.groupBy(
      PAGES.filter((page) => page.group),
      (page) => page.group,
    ),
  );
  fill(
    part("pages"),
    groups.map(([group, pages = []]) => {
      const links = h("ul", { "aria-label": group }, pages.map(link));
      return group === MORE ? h("details", h("summary", group), links) : [h("p", group), links];
    }),
  );
  fill(part("user"), session.user.replace(/^system:serviceaccount:orchestr8-users:/, ""));
  part("skip").onclick = () => document.querySelector("main")?.focus();
  part("menu-button").onclick = () => {
    part("menu-button").ariaExpanded = String(part("menu-button").ariaExpanded !== "true");
  };
  part("find").onclick = () => openPalette(namespace);
  part("keys").onclick = showKeys;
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
  if (name !== stateBefore || session.masters !== mastersBefore) drawOtherMasters(name, master);
  [stateBefore, mastersBefore] = [name, session.masters];
}

function drawOtherMasters(state, master) {
  const problem = { reconnecting: "is not responding", "no quorum": "has no quorum; another master may have one" }[
    state
  ];
  part("elsewhere").hidden = !problem || !session.masters.length;
  fill(
    part("elsewhere"),
    problem && h("span", `${master ?? "This master"} ${problem}.`),
    session.masters.map(moveButton),
  );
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
