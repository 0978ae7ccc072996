// Renders problems, each with a one-line cause that expands to the details and the fix.

import { action, age, api, command, fill, h, href, kindOf, objectLink, status } from "../lib/ui.js";

const BACKUPS = "/orchestr8/v1/backups";
// Remedies that do not match are sentences, which must not be offered for pasting into a shell.
const COMMAND =
  /^(orchestr8|kubectl|systemctl|journalctl|sysctl|modprobe|apt|apt-get|nft|ufw|iptables|firewall-cmd|ip|ss|df|iostat|echo|timedatectl) /;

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
    for (const problem of newest) {
      const card = before.get(problem.id) ?? problemCard(buttonsOf);
      card.show(problem);
      cards.set(problem.id, card);
    }
    fill(list, [...cards.values()]);
    list.hidden = !newest.length;
  };
  show(problems);
  return Object.assign(list, { show });
}

/** Returns whether a problem keeps an application's pods from working. Advice about an image also counts its pods. */
export const hasFailingPods = (problem) =>
  problem.pods > 0 && problem.subject.namespace && !["NewerImage", "ImageNotChecked"].includes(problem.reason);

export const severityTone = ({ severity }) => (severity === "failure" ? "bad" : "warn");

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

/** Returns a card that stays expanded, and keeps its log lines, while `show(problem)` updates it. */
function problemCard(buttonsOf) {
  const card = h("li");
  const disclosure = h("details");
  const logLines = h("div");
  let shown;
  // Each log is read from a node, so it is requested only when its card scrolls into view.
  const visibility = new IntersectionObserver(async (entries) => {
    const problem = shown;
    if (!problem.log || !entries.some((each) => each.isIntersecting)) return;
    visibility.disconnect();
    const content = await import("./crash_log.js").then(
      ({ readCrashLog }) => readCrashLog(problem.subject.namespace, problem.log),
      () => null, // the master is unreachable, which the header reports
    );
    if (problem === shown) fill(logLines, content);
  });

  function show(problem) {
    // An identical redraw would clear the user's text selection.
    if (JSON.stringify(problem) === JSON.stringify(shown)) return;
    shown = problem;
    card.className = `card problem ${severityTone(problem)}`;
    const hint = h("span", { class: "more" }, "Details");
    fill(disclosure, h("summary", problem.summary ?? problem.cause, " ", hint), detailsOf(problem));
    const cause = h("div", { class: "row cause" }, disclosure, buttonsOf(problem), nextStep(problem));
    fill(card, headingOf(problem), cause, problem.log && logLines);
    if (problem.log) visibility.observe(card);
  }
  return Object.assign(card, { show });
}

function headingOf(problem) {
  const { severity, outage, reason, since, pods } = problem;
  return h(
    "div",
    { class: "row" },
    status(severityTone(problem), outage ? "Down" : severity === "failure" ? "Failure" : "Warning"),
    h("strong", subjectLink(problem)),
    h("span", { class: "muted" }, reason, pods > 1 && `, ${pods} pods`),
    since && h("span", { class: "muted since" }, "for ", age(since)),
  );
}

function detailsOf({ details, hosts, remedy }) {
  return h(
    "div",
    { class: "stack" },
    details && h("p", details),
    hosts?.length > 0 && h("p", { class: "muted" }, `On ${hosts.join(" and ")}:`),
    COMMAND.test(remedy) ? command(remedy) : h("p", h("strong", "Next: "), remedy),
  );
}

function subjectLink({ subject: { kind, namespace, name }, hurts }) {
  if (kind === "master") return h("a", { href: href("masters") }, hurts);
  return name && (kindOf(kind) || kind === "source") ? objectLink(kind, namespace, name, hurts) : hurts;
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
