// Renders problems as one card for each cause, with the workloads that it affects, its consequences and the fix.

import { action, age, api, command, fill, h, href, kindOf, objectLink, status } from "../lib/ui.js";

export const OUT_OF_CONTACT = "No contact with the cluster, so its health is unknown";
const BACKUPS = "/orchestr8/v1/backups";
const AFFECTED_SHOWN = 12;
const EFFECTS_SHOWN = 4;
// Remedies that do not match are sentences, which must not be offered for pasting into a shell.
const COMMAND =
  /^(orchestr8|kubectl|systemctl|journalctl|sysctl|modprobe|apt|apt-get|dnf|grubby|sed|nft|ufw|iptables|firewall-cmd|ip|ss|df|iostat|echo|timedatectl) /;

/**
 * Returns a list whose `show(problems)` updates it. `buttonsOf(problem)` can supply extra buttons.
 * @param {ApiObject[]} problems
 * @param {(problem: ApiObject) => unknown} [buttonsOf]
 */
export function problemList(problems, buttonsOf = () => null) {
  const list = h("ul", { class: "problems" });
  let cards = new Map();
  const show = (newest) => {
    const before = cards;
    cards = new Map();
    for (const group of groupByCause(newest)) {
      const card = before.get(group[0].id) ?? problemCard(buttonsOf);
      card.show(group);
      cards.set(group[0].id, card);
    }
    fill(list, [...cards.values()]);
    list.hidden = !newest.length;
  };
  show(problems);
  return Object.assign(list, { show });
}

/** Returns each root cause followed by its consequences. A group takes the place of its first problem. */
export function groupByCause(problems) {
  const byId = new Map(problems.map((each) => [each.id, each]));
  const rootOf = (problem) => (byId.has(problem.causedBy) ? rootOf(byId.get(problem.causedBy)) : problem);
  return [...Map.groupBy(problems, rootOf)].map(([root, all]) => [root, ...all.filter((each) => each !== root)]);
}

/** Returns whether a problem keeps an application's pods from working. Advice about an image also counts its pods. */
export const hasFailingPods = (problem) =>
  problem.pods > 0 && problem.subject.namespace && !["NewerImage", "ImageNotChecked"].includes(problem.reason);

export const severityTone = ({ severity }) => (severity === "failure" ? "bad" : "warn");

/** Returns the problems of a namespace, and those without one, which can affect every namespace. */
export const problemsIn = (namespace, problems) =>
  problems.filter(({ subject }) => !namespace || [namespace, ""].includes(subject.namespace));

export function backUpButton(afterwards) {
  return action("Back up now", {
    need: { verb: "*", group: "*", resource: "*" },
    done: "Backup created.",
    async run() {
      for await (const line of api.lines(BACKUPS, { method: "POST" })) {
        const { error } = JSON.parse(line || "{}");
        if (error) throw new Error(error.message);
      }
      await afterwards?.();
    },
  });
}

/** Returns a card that stays expanded, and keeps its log lines, while `show(group)` updates it. */
function problemCard(buttonsOf) {
  const card = h("li");
  const disclosure = h("details");
  const logLines = h("div");
  let shown = [];
  let figure;
  // Each log is read from a node, so it is requested only when its card scrolls into view.
  const visibility = new IntersectionObserver(async (entries) => {
    const [problem] = shown;
    if (!problem.log || !entries.some((each) => each.isIntersecting)) return;
    visibility.disconnect();
    const logs = await import("./crash_log.js").catch(() => null);
    if (!logs) return; // the master is unreachable, which the header reports
    const { note, label, text } = await logs.readCrashLog(problem.subject.namespace, problem.log);
    figure ??= logs.logFigure();
    if (problem === shown[0]) fill(logLines, note ? h("p", { class: "muted" }, note) : figure.show(label, text));
  });

  function show(group) {
    // An identical redraw would clear the user's text selection.
    if (JSON.stringify(group) === JSON.stringify(shown)) return;
    shown = group;
    const [problem, ...effects] = group;
    const worst = group.find(({ outage }) => outage) ?? group.find((each) => severityTone(each) === "bad") ?? problem;
    // The card shows the log itself, so the command that prints it is only a detail.
    const isFixInView = !(problem.log && problem.remedy.startsWith("orchestr8 logs "));
    const details = [problem.details && h("p", problem.details), !isFixInView && remedyOf(problem)].filter(Boolean);
    const summary = problem.summary ?? problem.cause;
    const hint = h("span", { class: "more" }, "Details");
    fill(disclosure, h("summary", summary, " ", hint), h("div", { class: "stack", tabindex: 0 }, details));
    card.className = `card problem ${severityTone(worst)}`;
    fill(
      card,
      headingOf(problem, worst),
      h(
        "div",
        { class: "row cause" },
        details.length ? disclosure : h("p", summary),
        buttonsOf(problem),
        nextStep(problem),
      ),
      affectedWorkloads(group),
      problem.log && logLines,
      isFixInView && remedyOf(problem),
      effects.length > 0 && effectList(problem, effects, buttonsOf),
    );
    if (problem.log) visibility.observe(card);
  }
  return Object.assign(card, { show });
}

function headingOf(problem, worst) {
  const { reason, since, pods } = problem;
  return h(
    "div",
    { class: "row" },
    status(severityTone(worst), worst.outage ? "Down" : worst.severity === "failure" ? "Failure" : "Warning"),
    h("strong", subjectLink(problem)),
    h("span", { class: "muted" }, reason, pods > 1 && `, ${pods} pods`),
    since && h("span", { class: "muted since" }, "for ", age(since)),
  );
}

function remedyOf({ hosts = [], remedy }) {
  const where = hosts.length ? `, on ${hosts.join(" and ")}` : "";
  const label = h("strong", `Next${where}: `);
  const content = COMMAND.test(remedy) ? [where && label, command(remedy)] : h("p", label, remedy);
  return h("div", { class: "remedy" }, content);
}

function affectedWorkloads(group) {
  const all = new Map(group.flatMap(({ affects = [] }) => affects).map((each) => [JSON.stringify(each), each]));
  const isSystem = ({ namespace }) => Number(namespace.endsWith("-system"));
  const workloads = [...all.values()].sort((a, b) => isSystem(a) - isSystem(b) || a.name.localeCompare(b.name));
  const links = workloads.slice(0, AFFECTED_SHOWN).map(({ kind, namespace, name }, index) => {
    const text = `${namespace}/${name}`;
    return [index > 0 && ", ", kindOf(kind) ? objectLink(kind, namespace, name, text) : text];
  });
  const rest = workloads.length - links.length;
  return (
    links.length > 0 && h("p", { class: "affects" }, h("strong", "Affects: "), links, rest > 0 && ` and ${rest} more`)
  );
}

/** Lists the problems that follow from `cause`. A remedy that several share, such as a node's restore, is shown once. */
function effectList(cause, effects, buttonsOf) {
  const item = (problem) => {
    const isNamed = problem.hurts === cause.hurts || problem.cause.startsWith(`${problem.hurts} `);
    const text = h("p", !isNamed && [subjectLink(problem), ": "], problem.cause);
    const step = buttonsOf(problem) ?? (problem.reason.startsWith("Volume") && nextStep(problem));
    const isFirst = [cause, ...effects].find(({ remedy }) => remedy === problem.remedy) === problem;
    return h("li", h("div", { class: "row cause" }, text, step), isFirst && remedyOf(problem));
  };
  const list = (items) => h("ul", { class: "effects", "aria-label": "Consequences" }, items.map(item));
  const rest = effects.slice(EFFECTS_SHOWN);
  const summary = h("summary", `${rest.length} more consequences`);
  return [
    list(effects.slice(0, EFFECTS_SHOWN)),
    rest.length > 0 && h("details", { "data-key": cause.id }, summary, list(rest)),
  ];
}

function subjectLink({ subject: { kind, namespace, name }, hurts }) {
  if (kind === "master") return h("a", { href: href("masters") }, hurts);
  return name && (kindOf(kind) || ["source", "application"].includes(kind))
    ? objectLink(kind, namespace, name, hurts)
    : hurts;
}

/** Returns a link or button that is the dashboard's equivalent of the remedy, if there is one. */
function nextStep({ subject: { kind, namespace, name }, remedy, reason, log }) {
  const link = (label, address) => h("a", { class: "button", href: address }, label);
  const [, verb, object] = remedy.match(/^orchestr8 (\S+) *(?:pod\/)?(\S*)/) ?? [];
  if (reason.startsWith("Backup")) return backUpButton();
  if (reason.startsWith("Volume"))
    return !location.hash.startsWith(href("storage")) && link("Storage", href("storage"));
  if (log)
    return link("Logs", href("logs", namespace, "pod", log.pod, { container: log.container, previous: log.previous }));
  if (verb === "logs" && namespace)
    return link("Logs", href("logs", namespace, kind, name, { deleted: remedy.includes("--deleted") }));
  if (verb === "patch" && object === "clustersettings") return link("Settings", href("edit", "", object, "cluster"));
  if (verb === "why" && namespace && !object.includes("/"))
    return link("Why", href("pod", namespace, object, { tab: "why" }));
  if (kind === "master" || kind === "cluster")
    return !location.hash.startsWith(href("masters")) && link("Masters", href("masters"));
  if (kind === "node") return location.hash.split("?")[0] !== href("nodes", name) && link("Node", href("nodes", name));
  if (kind !== "pod" && kindOf(kind) && remedy.includes("apply the manifest again"))
    return link("Edit", href("edit", namespace, kind, name));
  return name && kindOf(kind) && link("What changed", href("timeline", namespace, kind, name));
}
