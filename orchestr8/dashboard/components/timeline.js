// Shows what happened, newest first, with the difference of each change and the way back.

import { action, api, dialog, empty, fill, h, href, kindOf, notice, now, quote, say, status } from "../lib/ui.js";

const PAGE_ENTRIES = 50;
const MOST_ENTRIES = 500; // while a page stays open; older ones can be asked for again
const FILTERS = { "": "All", changes: "Changes", deletions: "Deletions", warnings: "Warnings" };
const GOOD = new Set(["Complete", "Healthy", "Ready"]);

/**
 * Resolves to the timeline of `subject`, which follows the cluster while `page` is shown. `subject` is {resource,
 * namespace, name}, with a resource such as "deployments.apps" or "pod"; or {namespace} alone; or {} for everything.
 * With `revisionsOnly` it has the object's own changes and nothing else.
 */
export async function timeline(subject, page, { revisionsOnly = false } = {}) {
  const asked = page.query.get("only");
  let only = Object.hasOwn(FILTERS, asked) && !revisionsOnly ? asked : "";
  let entries = [], answer = null, next = null, turn = Promise.resolve();
  const lines = new WeakMap();
  const list = h("div", { class: "stack" });
  const older = action("Show older", { writes: false, run: () => inTurn(readOlder) });
  const footer = h("p", { class: "muted" });
  const filters = Object.entries(FILTERS).map(([value, label]) => {
    const onclick = () => inTurn(() => choose(value)).catch((error) => say(error.message, "bad"));
    return h("button", { type: "button", "data-key": value, onclick }, label);
  });

  // Answers must be taken in the order of their questions.
  const inTurn = (read) => (turn = turn.then(read, read));
  const read = (query) => {
    const route = revisionsOnly ? "revisions" : "timeline";
    const address = historyPath(route, subject, { only, limit: PAGE_ENTRIES, resourceVersion: "0", ...query });
    return api.get(address, { signal: page.signal });
  };

  async function choose(value) {
    [only, answer] = [value, null];
    page.setQuery({ only });
    await readNewer();
  }

  async function readNewer() {
    const after = answer?.isFetching ? 0 : answer?.revision;
    answer = await read({ after });
    if (!after || answer.next) ({ entries, next } = answer);
    else if (answer.entries.length) entries = [...answer.entries, ...entries];
    else return;
    if (entries.length > MOST_ENTRIES) [entries, next] = [entries.slice(0, MOST_ENTRIES), entries[MOST_ENTRIES - 1].revision];
    draw();
  }

  async function readOlder() {
    const more = await read({ before: next });
    [entries, next] = [[...entries, ...more.entries], more.next];
    draw();
  }

  function lineOf(entry) {
    if (!lines.has(entry)) lines.set(entry, entryLine(entry, subject, () => inTurn(readNewer)));
    return lines.get(entry);
  }

  function draw() {
    const days = [...Map.groupBy(entries, (each) => dayOf(each.time))];
    for (const button of filters) button.ariaPressed = button.dataset.key === only;
    fill(
      list,
      answer.isFetching && notice("warn", "This master has missed some changes, and is still asking the others for them."),
      days.map(([day, own]) => [h("p", { class: "day" }, day), h("ol", { class: "timeline", "aria-label": day }, own.map(lineOf))]),
      !entries.length && empty(`No ${only || (revisionsOnly ? "changes" : "entries")} in the last ${answer.keptDays} days.`),
    );
    [older.hidden, footer.hidden] = [!next, !entries.length];
    const since = answer.fullSince && new Date(answer.fullSince).toLocaleString();
    fill(footer, since ? `The history is full: entries before ${since} have made room.` : `Entries are kept for ${answer.keptDays} days.`);
  }

  await page.every(1, () => inTurn(readNewer));
  const toolbar = h("div", { class: "toolbar", role: "group", "aria-label": "Show" }, filters);
  return h("div", { class: "stack history" }, !revisionsOnly && toolbar, list, h("div", { class: "row" }, older, footer));
}

/** Returns the subject that an address names by NAMESPACE/KIND/NAME, with its `words` for a command line. */
export function subjectOf([given, resource, name]) {
  if (!name) throw new Error("This address names no object.");
  const namespace = given === "-" ? "" : given;
  return { resource, namespace, name, words: quote(`${resource}/${name}`) + (namespace && ` -n ${quote(namespace)}`) };
}

function historyPath(route, { resource, namespace, name }, query) {
  const given = Object.entries({ resource, namespace, name, ...query }).filter(([, value]) => value);
  return `/orchestr8/v1/history/${route}?${new URLSearchParams(given)}`;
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
  const isKnown = kindOf(kind)?.group === resource?.replace(/^[^.]*\.?/, ""); // another group may have a kind of this name
  const address = resource && name && href("timeline", namespace, isKnown ? kind.toLowerCase() : resource, name);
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
      entry.message && entry.message !== reason.toLowerCase() && h("p", { class: isChange && reason === "Updated" ? "mono" : null }, entry.message),
    ),
    isChange && resource && h("div", { class: "row" }, buttonsOf(entry, refresh)),
  );
}

function buttonsOf(entry, refresh) {
  const [, plural, group] = entry.resource.match(/^([^.]*)\.?(.*)$/);
  const isGone = entry.reason === "Deleted";
  const need = { verb: isGone ? "create" : "update", group, resource: plural, namespace: entry.namespace, name: entry.name };
  return [
    action("Difference", { writes: false, run: () => showDifference(entry) }),
    entry.canRevert && action(isGone ? "Bring back" : "Revert", { need, run: () => revert(entry, refresh) }),
  ];
}

async function showDifference(entry) {
  const address = historyPath("diff", entry, { revision: entry.revision, resourceVersion: "0" });
  const [{ before, after }, { diffView }] = await Promise.all([api.get(address), import("./diff.js")]);
  await dialog({ title: `Revision ${entry.revision} of ${nameOf(entry)}`, body: diffView(before, after), wide: true });
}

/** Shows what would be written to undo the entry and all changes since, and writes just that. */
async function revert(entry, refresh) {
  const choice = { before: entry.revision };
  const [plan, { diffView }] = await Promise.all([api.get(historyPath("revert", entry, choice)), import("./diff.js")]);
  if (!plan.steps.length) return say(`Nothing to do: ${nameOf(entry)} is as it was then.`);
  const differenceOf = (step) => (step.after ? diffView(step.before, step.after, { label: nameOf(step) }) : h("p", "Not shown."));
  const folded = (step) => {
    const ontoggle = () => details.children.length === 1 && details.append(differenceOf(step));
    const details = h("details", { ontoggle }, h("summary", `${step.action} ${nameOf(step)}`));
    return details;
  };
  const run = async () => {
    const { steps } = await api.post(historyPath("revert", entry, { ...choice, plan: plan.plan }));
    await refresh();
    const failed = problemsOf(steps);
    if (failed.length) throw new Error(`${steps.length - failed.length} of ${steps.length} were written.\n${failed.join("\n")}`);
  };
  const isGone = entry.reason === "Deleted";
  const isDone = await dialog({
    title: isGone ? `Bring back ${nameOf(entry)}` : `Revert ${nameOf(entry)} to before revision ${entry.revision}`,
    body: [
      problemsOf(plan.steps).map((problem) => notice("bad", problem)),
      plan.notes.map((note) => notice("warn", note)),
      plan.steps.length === 1 ? differenceOf(plan.steps[0]) : h("div", plan.steps.map(folded)),
    ],
    submit: isGone ? "Bring back" : "Revert",
    wide: true,
    run: plan.steps[0].problem ? undefined : run,
  });
  if (isDone) say(`${isGone ? "Brought back" : "Reverted"} ${nameOf(entry)}.`);
}

function problemsOf(steps) {
  return steps.filter((step) => step.problem).map((step) => `${nameOf(step)}: ${step.problem}`);
}
