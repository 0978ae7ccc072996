// Shows a timeline, newest first, with a diff and a revert button for each change.

import { action, announce, api, dialog, empty, fill, h, href, kindOf, notice, now, quote, status } from "../lib/ui.js";
import { inDashboardWords } from "./past/advice.js";

const PAGE_ENTRIES = 50;
const MAX_ENTRIES = 500; // limit for an open page; older entries can be loaded again
const FILTERS = { "": "All", changes: "Changes", deletions: "Deletions", warnings: "Warnings" };
const APPLICATIONS = "applications.ops.orchestr8.io";
const PART_KINDS = [
  "Deployment",
  "DaemonSet",
  "Job",
  "CronJob",
  "Service",
  "Ingress",
  "NetworkPolicy",
  "Secret",
  "ConfigMap",
];
const PARTS_MS = 10_000; // the filter "All" still shows what another deletion in this time has hidden
const GOOD = new Set(["Complete", "Healthy", "Ready"]);

/**
 * Resolves to the timeline of `subject`, which updates while `page` is shown. `subject` is {resource, namespace, name}
 * with a resource such as "deployments.apps" or "pod", or {namespace} alone, or {} for the whole cluster. With
 * `revisionsOnly`, only the object's own changes are shown.
 */
export async function timeline(subject, page, { revisionsOnly = false } = {}) {
  const asked = page.query.get("only");
  let only = Object.hasOwn(FILTERS, asked) && !revisionsOnly ? asked : "";
  let entries = [];
  /** @type {ApiObject} The latest response. */
  let answer = {};
  let next = null;
  let turn = Promise.resolve();
  const lines = new WeakMap();
  const list = h("div", { class: "stack" });
  const older = action("Show older", { writes: false, run: () => enqueue(readOlder) });
  const footer = h("p", { class: "muted" });
  const filters = Object.entries(FILTERS).map(([value, label]) => {
    const onclick = () => enqueue(() => choose(value)).catch((error) => announce(error.message, "bad"));
    return h("button", { type: "button", "data-key": value, onclick }, label);
  });

  // Requests run one at a time, so that responses are handled in order.
  const enqueue = (read) => (turn = turn.then(read, read));
  const read = (query) => {
    const route = revisionsOnly ? "revisions" : "timeline";
    const address = historyPath(route, subject, { only, limit: PAGE_ENTRIES, resourceVersion: "0", ...query });
    return api.get(address, { signal: page.signal });
  };

  async function choose(value) {
    [only, answer] = [value, {}];
    page.setQuery({ only });
    await readNewer();
  }

  async function readNewer() {
    const after = answer.isFetching ? 0 : answer.revision;
    answer = await read({ after });
    if (!after || answer.next) ({ entries, next } = answer);
    else if (answer.entries.length) entries = [...answer.entries, ...entries];
    else return;
    if (entries.length > MAX_ENTRIES)
      [entries, next] = [entries.slice(0, MAX_ENTRIES), entries[MAX_ENTRIES - 1].revision];
    draw();
  }

  async function readOlder() {
    const more = await read({ before: next });
    [entries, next] = [[...entries, ...more.entries], more.next];
    draw();
  }

  function lineOf(entry) {
    if (!lines.has(entry))
      lines.set(
        entry,
        entryLine(entry, subject, () => enqueue(readNewer)),
      );
    return lines.get(entry);
  }

  function draw() {
    const days = [...Map.groupBy(only === "deletions" ? withoutParts(entries) : entries, (each) => dayOf(each.time))];
    for (const button of filters) button.ariaPressed = String(button.dataset.key === only);
    fill(
      list,
      answer.isFetching &&
        notice("warn", "This master missed some changes and is still fetching them from the other masters."),
      days.map(([day, own]) => [
        h("p", { class: "day" }, day),
        h("ol", { class: "timeline", "aria-label": day }, own.map(lineOf)),
      ]),
      !entries.length &&
        empty(`No ${only || (revisionsOnly ? "changes" : "entries")} in the last ${answer.keptDays} days.`),
    );
    [older.hidden, footer.hidden] = [!next, !entries.length];
    const since = answer.fullSince && new Date(answer.fullSince).toLocaleString();
    fill(
      footer,
      since
        ? `The history is full: some entries before ${since} were removed.`
        : `Entries are kept for ${answer.keptDays} days.`,
    );
  }

  await page.every(1, () => enqueue(readNewer));
  const toolbar = h("div", { class: "toolbar", role: "group", "aria-label": "Show" }, filters);
  return h(
    "div",
    { class: "stack history" },
    !revisionsOnly && toolbar,
    list,
    h("div", { class: "row" }, older, footer),
  );
}

/** Resolves to a card with the timeline of one object. */
export async function timelineOf(page, { kind, metadata: { namespace, name } }) {
  return h("div", { class: "card" }, await timeline({ resource: kind.toLowerCase(), namespace, name }, page));
}

/**
 * Parses NAMESPACE/KIND/NAME from a URL. `words` in the result are the equivalent command-line arguments.
 * @param {string[]} parts
 */
export function subjectOf([given, resource, name]) {
  if (!name) throw new Error("Invalid URL: it does not specify an object.");
  const namespace = given === "-" ? "" : given;
  return { resource, namespace, name, words: quote(`${resource}/${name}`) + (namespace && ` -n ${quote(namespace)}`) };
}

export function historyPath(route, { resource, namespace, name }, query) {
  const given = Object.entries({ resource, namespace, name, ...query }).filter(([, value]) => value);
  return `/orchestr8/v1/history/${route}?${new URLSearchParams(given)}`;
}

/** The deletion of an application stands for that of its objects, which return with it. Claims come separately. */
function withoutParts(deletions) {
  const applications = deletions.filter(({ resource }) => resource === APPLICATIONS);
  const isPart = ({ kind, namespace, author, time }) =>
    PART_KINDS.includes(kind) &&
    applications.some((each) => {
      const lateMs = Date.parse(time) - Date.parse(each.time);
      return each.namespace === namespace && each.author === author && lateMs >= 0 && lateMs <= PARTS_MS;
    });
  return deletions.filter((each) => !isPart(each));
}

function dayOf(time) {
  const date = new Date(time);
  if (date.toDateString() === new Date(now()).toDateString()) return "Today";
  return date.toLocaleDateString(undefined, { weekday: "long", day: "numeric", month: "long" });
}

function nameOf({ kind, name }) {
  return `${kind.toLowerCase()} ${name}`;
}

function entryLine(entry, subject, refresh) {
  const { type, reason, kind, namespace, name, resource, author, revision } = entry;
  const isChange = type === "change";
  const tone = isChange ? "busy" : type === "warning" ? "warn" : GOOD.has(reason) ? "ok" : "idle";
  const isSubject = name === subject.name && [resource, kind.toLowerCase()].includes(subject.resource);
  // Another API group may have a kind with the same name.
  const isKnown = kindOf(kind)?.group === resource?.replace(/^[^.]*\.?/, "");
  const own = href("timeline", namespace, isKnown ? kind.toLowerCase() : resource, name);
  const address = resource && name && (resource === APPLICATIONS ? href("apps", namespace, name) : own);
  return h(
    "li",
    h("time", { class: "muted", datetime: entry.time }, new Date(entry.time).toLocaleTimeString("en-GB")),
    h(
      "div",
      h(
        "div",
        { class: "what" },
        status(tone, reason),
        !isSubject && (address ? h("a", { href: address }, nameOf(entry)) : h("span", nameOf(entry))),
        namespace && !subject.namespace && h("span", { class: "badge" }, namespace),
        (isChange || author) && h("span", { class: "muted" }, `by ${author || "the cluster"}`),
        isChange && h("span", { class: "muted" }, `revision ${revision}`),
      ),
      entry.message &&
        entry.message !== reason.toLowerCase() &&
        h("p", { class: isChange && reason === "Updated" ? "mono" : null }, entry.message),
    ),
    isChange && resource && h("div", { class: "row" }, buttonsOf(entry, refresh)),
  );
}

function buttonsOf(entry, refresh) {
  const [, plural, group] = entry.resource.match(/^([^.]*)\.?(.*)$/);
  const isGone = entry.reason === "Deleted";
  const need = {
    verb: isGone ? "create" : "update",
    group,
    resource: plural,
    namespace: entry.namespace,
    name: entry.name,
  };
  return [
    action("Diff", { writes: false, run: () => showDiff(entry) }),
    entry.canRevert && action(isGone ? "Restore" : "Revert", { need, run: () => revert(entry, refresh) }),
  ];
}

async function showDiff(entry) {
  const address = historyPath("diff", entry, { revision: entry.revision, resourceVersion: "0" });
  const [{ before, after }, { diffView }] = await Promise.all([api.get(address), import("./diff.js")]);
  await dialog({ title: `Revision ${entry.revision} of ${nameOf(entry)}`, body: diffView(before, after), wide: true });
}

/** Previews the writes that undo this entry and all later changes, and applies exactly those on confirmation. */
export async function revert(entry, refresh) {
  const choice = { before: entry.revision };
  const planned = api.get(historyPath("revert", entry, choice)).catch((error) => {
    throw Object.assign(error, { message: inDashboardWords(error.message) });
  });
  const [plan, { diffView }] = await Promise.all([planned, import("./diff.js")]);
  if (plan.rewindTo) {
    const { restoreApplication } = await import("./past/buttons.js");
    return restoreApplication(entry.namespace, entry.name, plan.rewindTo);
  }
  if (!plan.steps.length && !plan.notes.length)
    return announce(`Nothing to do: ${nameOf(entry)} already matches that revision.`);
  const differenceOf = (step) =>
    step.after ? diffView(step.before, step.after, { label: nameOf(step) }) : h("p", "Not shown.");
  const folded = (step) => {
    const ontoggle = () => details.children.length === 1 && details.append(differenceOf(step));
    const details = h("details", { ontoggle }, h("summary", `${step.action} ${nameOf(step)}`));
    return details;
  };
  const run = async () => {
    const { steps } = await api.post(historyPath("revert", entry, { ...choice, plan: plan.plan }));
    await refresh();
    const failed = problemsOf(steps);
    if (failed.length)
      throw new Error(`${steps.length - failed.length} of ${steps.length} objects were written.\n${failed.join("\n")}`);
  };
  const isGone = entry.reason === "Deleted";
  const isDone = await dialog({
    title: isGone ? `Restore ${nameOf(entry)}` : `Revert ${nameOf(entry)} to before revision ${entry.revision}`,
    body: [
      problemsOf(plan.steps).map((problem) => notice("bad", problem)),
      plan.notes.map((note) => notice("warn", inDashboardWords(note))),
      plan.steps.length === 1 ? differenceOf(plan.steps[0]) : h("div", plan.steps.map(folded)),
    ],
    submit: isGone ? "Restore" : "Revert",
    wide: true,
    run: plan.steps.length && !plan.steps[0].problem ? run : undefined,
  });
  if (isDone) announce(`${isGone ? "Restored" : "Reverted"} ${nameOf(entry)}.`);
}

function problemsOf(steps) {
  return steps.filter((step) => step.problem).map((step) => `${nameOf(step)}: ${inDashboardWords(step.problem)}`);
}
