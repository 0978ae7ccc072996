// Renders problems, each with its cause, age, affected object, and a command and button to fix it.

import { action } from "./action.js";
import { href, kindOf, objectLink } from "./addresses.js";
import { api } from "./api.js";
import { h } from "./dom.js";
import { age } from "./time.js";
import { command, status } from "./widgets.js";

const BACKUPS = "/orchestr8/v1/backups";
// Remedies that do not match are sentences, which must not be offered for pasting into a shell.
const COMMAND =
  /^(orchestr8|kubectl|systemctl|journalctl|sysctl|modprobe|apt|apt-get|nft|ufw|iptables|firewall-cmd|ip|ss|df|iostat|echo|timedatectl) /;

/**
 * Returns the list element. `buttonsOf(problem)` can supply extra buttons.
 * @param {ApiObject[]} problems
 * @param {(problem: ApiObject) => unknown} [buttonsOf]
 */
export function problemList(problems, buttonsOf = () => null) {
  return h(
    "ul",
    { class: "problems" },
    problems.map((each) => card(each, buttonsOf(each))),
  );
}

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

function card(problem, buttons) {
  const { severity, reason, cause, since, pods, hosts, remedy } = problem;
  const tone = severity === "failure" ? "bad" : "warn";
  return h(
    "li",
    { class: `card problem ${tone}` },
    h(
      "div",
      { class: "row" },
      h("strong", subjectLink(problem)),
      pods > 1 && h("span", { class: "muted" }, `${pods} pods`),
      status(tone, reason),
      since && h("span", { class: "muted since" }, "for ", age(since)),
    ),
    h("p", cause),
    hosts?.length > 0 && h("p", { class: "muted" }, `On ${hosts.join(" and ")}:`),
    h(
      "div",
      { class: "row remedy" },
      COMMAND.test(remedy) ? command(remedy) : h("p", h("strong", "Next: "), remedy),
      buttons,
      nextStep(problem),
    ),
  );
}

function subjectLink({ subject: { kind, namespace, name }, hurts }) {
  if (kind === "master") return h("a", { href: href("masters") }, hurts);
  return name && (kindOf(kind) || kind === "source") ? objectLink(kind, namespace, name, hurts) : hurts;
}

/** Returns a link or button that is the dashboard's equivalent of the remedy, if there is one. */
function nextStep({ subject: { kind, namespace, name }, remedy, reason }) {
  const link = (label, address) => h("a", { class: "button", href: address }, label);
  const [, verb, object] = remedy.match(/^orchestr8 (\S+) *(?:pod\/)?(\S*)/) ?? [];
  if (reason.startsWith("Backup")) return backUpButton();
  if (reason.startsWith("Volume"))
    return !location.hash.startsWith(href("storage")) && link("Storage", href("storage"));
  if (verb === "logs" && namespace)
    return link("Logs", href("logs", namespace, kind, name, { deleted: remedy.includes("--deleted") }));
  if (verb === "patch" && object === "clustersettings") return link("Settings", href("edit", "", object, "cluster"));
  if (verb === "why" && namespace) return link("Why", href("pod", namespace, object, { tab: "why" }));
  if (kind === "master" || kind === "cluster")
    return !location.hash.startsWith(href("masters")) && link("Masters", href("masters"));
  if (kind === "node") return location.hash.split("?")[0] !== href("nodes", name) && link("Node", href("nodes", name));
  if (kind !== "pod" && kindOf(kind) && remedy.includes("apply the manifest again"))
    return link("Edit", href("edit", namespace, kind, name));
  return name && kindOf(kind) && link("What changed", href("timeline", namespace, kind, name));
}
