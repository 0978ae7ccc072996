// Describes the plan and the result of going back. Every time is in the browser's zone.

import { duration, facts, h, notice } from "../../lib/ui.js";
import { diffView } from "../diff.js";
import { TIME } from "../volume_actions.js";
import { inDashboardWords } from "./advice.js";

const AGREEMENT_SECONDS = 2; // as in master/storage/recovery/instants.py

const format = (time) => TIME.format(new Date(time));
const sentence = (text) => text[0].toUpperCase() + text.slice(1) + (/[.:]$/.test(text) ? "" : ".");
const list = (items) =>
  items.length > 0 &&
  h(
    "ul",
    items.map((each) => h("li", each)),
  );
const partName = ({ claim, database }) => (database ? `database ${database}` : `claim ${claim}`);

const explain = (text) => sentence(inDashboardWords(text));

export const warningsView = (warnings) => [...new Set(warnings)].map((each) => notice("warn", inDashboardWords(each)));

export const refusalView = (message) => notice("bad", explain(message));

/** `goTo(time)` is called if the user prefers the moment at which all data agrees. */
export function planView(plan, goTo) {
  const { usesHistory, at, scope, changes, templates, data, restarted } = plan;
  const version = ({ workload, revision, present, earlier }) =>
    h(
      "details",
      { open: !data.length && templates.length === 1 },
      h("summary", `Differences between ${workload} and its revision ${revision}`),
      diffView(present, earlier, { label: `Changes to ${workload}` }),
    );
  return [
    usesHistory && h("p", `The version and settings of ${scope} return to ${format(at)}.`),
    list(changes) || (usesHistory && h("p", "They have not changed since.")),
    templates.map(version),
    plan.change && data.length > 0 && h("p", `The data returns to the restore point from before ${plan.change}.`),
    list(data.map(describeData)) || h("p", "No data changes."),
    disagreement(plan, goTo),
    plan.remarks.map((each) => h("p", explain(each))),
    restarted.length > 0 &&
      h("p", `Requests are held for up to a minute while these restart: ${restarted.join(", ")}.`),
    pausedBranch(plan),
    warningsView(plan.warnings),
  ];
}

function describeData(part) {
  const { origin, at, files } = part;
  const counts = files
    ? ` (files changed since then: ${files.modified} modified, ${files.added} added, ${files.deleted} deleted)`
    : "";
  return sentence(
    `${partName(part)} is restored from ${origin}. Its writes since ${format(at)} are set aside${counts}`,
  );
}

/** The plan has the true times, because its token lets the operation run with no other data. */
export const resultView = (plan, goTo) => [
  facts([
    plan.usesHistory && ["Version and settings", `as of ${format(plan.at)}`],
    ...plan.templates.map(({ workload, revision, version }) => [workload, `${version} (revision ${revision})`]),
    ...plan.data.map((part) => [sentence(partName(part)).slice(0, -1), `as of ${format(part.at)}`]),
  ]),
  disagreement(plan, goTo),
  plan.remarks.map((each) => h("p", explain(each))),
  pausedBranch(plan),
];

const pausedBranch = ({ pausesBranch }) => pausesBranch && h("p", "Pushes are not released until you sync the source.");

/** The `gap` may also be to a claim that keeps its present data, and is then not among `data`. */
function disagreement({ data, gap, agreesAt }, goTo) {
  if (!gap) return null;
  const sortedBy = (field) => data.toSorted((a, b) => Date.parse(a[field]) - Date.parse(b[field]));
  const [oldest, newest] = [sortedBy("until")[0], sortedBy("at").at(-1)];
  const seconds = (Date.parse(newest.at) - Date.parse(oldest.until)) / 1000;
  if (seconds < AGREEMENT_SECONDS) return notice("warn", gap);
  const subject = oldest.database ? `Database ${oldest.database} is` : `The files of claim ${oldest.claim} are`;
  const onclick = () => goTo(agreesAt);
  return [
    notice("warn", `${subject} ${duration(seconds)} older than ${partName(newest)}.`),
    agreesAt && h("div", h("button", { type: "button", onclick }, `Use ${format(agreesAt)}, when they agree`)),
  ];
}
