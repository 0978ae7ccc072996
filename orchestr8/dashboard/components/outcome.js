// Asks a master what would happen (master/whatif/), and shows its answer.

import { api, h, notice, status, table } from "../lib/ui.js";

const FATES = {
  waits: ["bad", "finds no node"],
  stays: ["bad", "is stuck"],
  ends: ["idle", "ends"],
  moves: ["ok", "is replaced"],
  starts: ["ok", "starts"],
};
const RESULTS = { created: "ok", configured: "ok", unchanged: "idle", refused: "bad" };

export function whatIf(question, options) {
  return api.post("/orchestr8/v1/whatif", question, options);
}

/** Returns the outcome as an element: the summary, what would hurt, and then each pod. */
export function outcomeView(outcome, { withObjects = true } = {}) {
  const summary = `${outcome.summary}${outcome.partial ? ", of what you may read" : ""}.`;
  const findings = [
    outcome.objects
      .filter(({ result }) => withObjects || result === "refused")
      .map(({ kind, name, result, reason }) => finding(RESULTS[result], `${kind} ${name} would be ${result}`, reason)),
    outcome.refusals.map((each) => finding("bad", `${each.kind} ${fullName(each)} could not create its pods`, each.reason)),
    outcome.services.map((each) => {
      const words = `Service ${fullName(each)} would be without endpoints`;
      return each.after ? finding("warn", words, "until new pods are ready") : finding("bad", words);
    }),
    outcome.budgets.map((each) =>
      finding(each.blocks ? "bad" : "busy", `Budget ${fullName(each)} would ${each.blocks ? "block" : "slow"} the drain`, each.reason),
    ),
    reasons(outcome.pods),
  ].flat();
  return h(
    "div",
    { class: "stack outcome" },
    notice(outcome.harmful ? "warn" : "ok", h("strong", summary), outcome.notes.map((note) => `\n${note}.`)),
    findings.length > 0 && h("ul", findings),
    outcome.pods.length > 0 && podTable(outcome.pods),
  );
}

function finding(tone, words, reason, more) {
  return h("li", status(tone, words), reason && h("p", reason), more);
}

/** Returns each reason once for all pods of a workload, with what would make them fit. */
function reasons(pods) {
  return grouped(pods.filter(({ reason }) => reason), ({ owner, reason }) => [owner, reason]).map((pod) => {
    const remedies = pod.remedies.length > 0 && h("p", h("strong", "Would fit if: "), pod.remedies.join(", or "));
    return finding(FATES[pod.fate][0], `${pod.owner}: ${pod.count} ${pod.count > 1 ? "pods" : "pod"}`, pod.reason, remedies);
  });
}

function podTable(pods) {
  const list = table({
    label: "Pods that would be affected",
    key: (row) => row.key,
    filter: pods.length > 15,
    columns: [
      { title: "Pod", cell: (pod) => fullName(pod) + (pod.count > 1 ? ` × ${pod.count}` : "") },
      { title: "Fate", cell: (pod) => status(...FATES[pod.fate]) },
      { title: "From", cell: (pod) => pod.fromNode },
      { title: "To", cell: (pod) => pod.node },
      pods.some((pod) => pod.waitsFor) && { title: "Waits for", cell: (pod) => pod.waitsFor },
    ].filter(Boolean),
  });
  list.show(grouped(pods, (pod) => [fullName(pod), pod.fate, pod.node]));
  return list;
}

/** Returns the first of all items that have the same features, with their `count`. */
function grouped(items, featuresOf) {
  const groups = new Map();
  for (const item of items) {
    const key = JSON.stringify(featuresOf(item));
    if (!groups.has(key)) groups.set(key, { ...item, key, count: 0 });
    groups.get(key).count++;
  }
  return [...groups.values()];
}

function fullName({ namespace, name }) {
  return `${namespace}/${name}`;
}
