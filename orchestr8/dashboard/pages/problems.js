// The Problems page: the cluster's summary and all of its problems.

import { groupByCause, hasFailingPods, OUT_OF_CONTACT, problemList, problemsIn } from "../components/problem_list.js";
import { rollBackRemedy } from "../components/rollback_remedy.js";
import { isOutOfContact, watchContact } from "../lib/connection.js";
import { duration, fill, h, href, isKnownToBeAllowed, status } from "../lib/ui.js";

const ADMINISTRATOR = { verb: "*", group: "*", resource: "*" };
const MAX_CARDS = 50;

/** @param {Page} page */
export default async function (page) {
  page.command("orchestr8 status");
  const tiles = h("dl", { class: "tiles" });
  const list = h("div", { class: "stack" });
  const oninput = () => draw();
  const search = h("input", { type: "search", placeholder: "Filter", "aria-label": "Filter the problems", oninput });
  let report;

  const cards = problemList([], rollBackRemedy);

  function draw() {
    const { summary, problems, total } = report;
    const own = problemsIn(page.namespace, problems);
    const words = search.value.toLowerCase().split(/\s+/);
    const found = groupByCause(own).filter((group) => words.every((word) => group.map(textOf).join().includes(word)));
    const more = found.length - MAX_CARDS;
    const notes = [
      own.length > 0 && !found.length && "Nothing matches the filter.",
      more > 0 && `${more} more: filter to see them.`,
      problems.length > own.length && `${problems.length - own.length} more in other namespaces.`,
      total > problems.length && `${total - problems.length} more are listed by orchestr8 doctor --json`,
    ].filter(Boolean);
    tiles.hidden = !summary || isOutOfContact();
    search.hidden = !own.length;
    fill(tiles, summary && tilesOf(summary, problems));
    cards.show(found.slice(0, MAX_CARDS).flat());
    fill(
      list,
      isOutOfContact() && h("section", { class: "card" }, h("h2", status("bad", OUT_OF_CONTACT))),
      own.length ? cards : !isOutOfContact() && noProblems(summary, page.namespace),
      notes.map((note) => h("p", { class: "muted" }, note)),
    );
  }

  page.actions(search);
  await page.problems((newest) => {
    report = newest;
    draw();
  });
  watchContact(page.signal, draw);
  return [tiles, list];
}

function textOf({ hurts, reason, cause, summary = "", affects = [] }) {
  return [hurts, reason, cause, summary, ...affects.map(({ namespace, name }) => `${namespace}/${name}`)]
    .join(" ")
    .toLowerCase();
}

function noProblems(summary, namespace) {
  const detail = summary
    ? `${summary.nodes.ready}/${summary.nodes.all} nodes, ${backupText(summary, "cluster state backup ", "no backup yet")}`
    : "No problems in the objects that you can access.";
  const heading = status("ok", namespace ? `No problems in ${namespace}` : "No problems");
  const uncovered =
    summary?.volumeBackups?.NoTarget &&
    h(
      "p",
      "Volumes are not backed up. ",
      isKnownToBeAllowed(ADMINISTRATOR) && h("a", { href: href("storage") }, "Set up a backup target"),
    );
  return h("section", { class: "card all-well" }, h("h2", heading), h("p", { class: "muted" }, detail), uncovered);
}

function backupText({ backupMinutes }, prefix, none) {
  if (backupMinutes === null) return none;
  return prefix + (backupMinutes < 2 ? "just created" : `${duration(backupMinutes * 60)} old`);
}

function tilesOf(summary, problems) {
  const tile = (label, tone, text) => h("div", { class: "card" }, h("dt", label), h("dd", status(tone, text)));
  const share = ({ ready, all }) => [!all ? "idle" : ready === all ? "ok" : "warn", `${ready}/${all}`];
  const { Running = 0, Pending = 0, Unknown = 0 } = summary.pods;
  // A pod that keeps crashing is still in the Running phase, so the phases alone would look healthy.
  const ofWorkloads = Map.groupBy(problems.filter(hasFailingPods), ({ hurts }) => hurts);
  const failing = [...ofWorkloads.values()].reduce((sum, own) => sum + Math.max(...own.map(({ pods }) => pods)), 0);
  const isLate = problems.some(({ reason }) => reason.startsWith("Backup"));
  return [
    summary.quorum ? tile("Masters", ...share(summary.masters)) : tile("Masters", "bad", "no quorum"),
    tile("Nodes ready", ...share(summary.nodes)),
    failing
      ? tile("Pods", problems.some(({ outage }) => outage) ? "bad" : "warn", `${failing} failing`)
      : tile("Pods running", ...share({ ready: Running, all: Running + Pending + Unknown })),
    tile(
      "Cluster state backup",
      isLate ? "warn" : summary.backupMinutes === null ? "idle" : "ok",
      backupText(summary, "", "none yet"),
    ),
    summary.volumeBackups && tile("Volume backups", ...volumeCoverage(summary.volumeBackups)),
  ];
}

/**
 * Returns the tone and text for the numbers of volumes by backup state. It is green only if none lacks a backup.
 * @param {Record<string, number>} states
 * @returns {[string, string]}
 */
function volumeCoverage({ OptedOut = 0, ...states }) {
  const { Ok = 0, Pending = 0, NoTarget = 0 } = states;
  const all = Object.values(states).reduce((sum, count) => sum + count, 0);
  if (NoTarget) return ["warn", "not set up"];
  if (!all) return ["idle", "opted out"];
  const tone = Ok === all ? "ok" : Ok + Pending === all ? "busy" : "warn";
  return [tone, `${Ok}/${all}${OptedOut ? `, ${OptedOut} opted out` : ""}`];
}
