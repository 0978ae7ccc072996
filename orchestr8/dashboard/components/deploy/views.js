// Renders a deployment plan, and the result of a deployment.

import { command, h, notice, quote, status } from "../../lib/ui.js";
import { logFigure } from "../crash_log.js";
import { diffView } from "../diff.js";
import { yamlView } from "../yaml.js";

const ACTIONS = {
  create: { tone: "ok", word: "New" },
  update: { tone: "warn", word: "Update" },
  recreate: { tone: "warn", word: "Run again" },
  delete: { tone: "bad", word: "Delete" },
  keep: { tone: "idle", word: "Unchanged" },
};

export const changesExisting = ({ action }) => ["update", "recreate", "delete"].includes(action);

export function planView({ steps, warnings }) {
  return [
    [...new Set(warnings)].map((warning) => notice("warn", warning)),
    h("ul", { class: "steps", "aria-label": "Objects" }, steps.map(stepItem)),
  ];
}

function stepItem(step) {
  const { action, object, before, after } = step;
  const title = `${object.kind} ${object.metadata.name}`;
  const content =
    action === "update" ? diffView(before, after, { label: title }) : yamlView(after || before, title, "group");
  const summary = h("summary", title, " ", status(ACTIONS[action].tone, ACTIONS[action].word));
  return h(
    "li",
    h(
      "details",
      { open: action === "update" && !["Secret", "ClusterSettings"].includes(object.kind) },
      summary,
      content,
    ),
  );
}

/** Returns the log and the suggested command of a failed release. */
export const failureDetails = ({ log = [], hint = "" }) => [
  log.length > 0 && logFigure().show("Last log lines", log.join("\n")),
  hint && (hint.startsWith("orchestr8 ") ? command(hint) : h("p", hint)),
];

/** Returns the URL, and the steps that the user must take before a browser can open it. */
export function siteView(namespace, host, { url, addresses, addressAdvice, issuer, dns01, ca, caHosts, problems }) {
  const file = { href: `data:application/x-pem-file,${encodeURIComponent(ca)}`, download: `${host}-ca.crt` };
  return [
    h("p", h("a", { class: "url", href: url, target: "_blank", rel: "noopener noreferrer" }, url)),
    Object.values(problems)
      .flat()
      .map((problem) => notice("warn", problem)),
    (issuer !== "acme" || dns01) &&
      h("p", `Point ${host} at ${addresses.slice(0, 3).join(" or ")} in DNS or /etc/hosts.`),
    addressAdvice && h("p", { class: "muted" }, addressAdvice.replaceAll("`", "")),
    ca && [
      h(
        "p",
        "The certificate comes from a CA of the cluster. To trust it, ",
        h("a", file, "download the CA"),
        " and import it into your browser. This command prints the same file:",
      ),
      command(`orchestr8 certificate ingress-ca ${caHosts.map(quote).join(" ")} -n ${namespace}`),
    ],
  ];
}
