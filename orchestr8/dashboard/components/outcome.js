// Sends a what-if request to a master (see master/whatif/) and renders the outcome.

import { api, h, notice, status, table } from "../lib/ui.js";

const POD_OUTCOMES = {
  waits: ["bad", "cannot be scheduled"],
  stays: ["bad", "is stuck"],
  ends: ["idle", "terminates"],
  moves: ["ok", "is replaced"],
  starts: ["ok", "starts"],
};
const RESULTS = { created: "ok", configured: "ok", unchanged: "idle", refused: "bad" };

export function whatIf(question, options) {
  return api.post("/orchestr8/v1/whatif", question, options);
}

/** Renders an outcome: the summary, the harmful effects, and then each pod. */
export function outcomeView(outcome, { withObjects = true } = {}) {
  const summary = `${outcome.summary}${outcome.partial ? ", counting only objects that you can read" : ""}.`;
  const findings = [
    outcome.objects
      .filter(({ result }) => withObjects || result === "refused")
      .map(({ kind, name, result, reason }) => finding(RESULTS[result], `${kind} ${name} would be ${result}`, reason)),
    outcome.refusals.map((each) =>
      finding("bad", `${each.kind} ${fullName(each)} could not create its pods`, each.reason),
    ),
    outcome.services.map((each) => {
      const words = `Service ${fullName(each)} would have no endpoints`;
      return each.after ? finding("warn", words, "until new pods are ready") : finding("bad", words);
    }),
    outcome.budgets.map((each) =>
      finding(
        each.blocks ? "bad" : "busy",
        `Budget ${fullName(each)} would ${each.blocks ? "block" : "slow"} the drain`,
        each.reason,
      ),
    ),
    reasons(outcome.pods),
  ].flat();
  return h(
    "div",
    { class: "stack outcome" },
    notice(
      outcome.harmful ? "warn" : "ok",
      h("strong", summary),
      outcome.notes.map((note) => `\n${note}.`),
    ),
    findings.length > 0 && h("ul", findings),
    outcome.pods.length > 0 && podTable(outcome.pods),
  );
}

function finding(tone, words, reason, more) {
  return h("li", status(tone, words), reason && h("p", reason), more);
}

/** Returns one finding per workload and reason, with the changes that would make its pods fit. */
function reasons(pods) {
  return grouped(
    pods.filter(({ reason }) => reason),
    ({ owner, reason }) => [owner, reason],
  ).map((pod) => {
    const remedies = pod.remedies.length > 0 && h("p", h("strong", "Would fit if: "), pod.remedies.join(", or "));
    return finding(
      POD_OUTCOMES[pod.fate][0],
      `${pod.owner}: ${pod.count} ${pod.count > 1 ? "pods" : "pod"}`,
      pod.reason,
      remedies,
    );
  });
}

function podTable(pods) {
  const list = table({
    label: "Pods that would be affected",
    key: (row) => row.key,
    filter: pods.length > 15,
    columns: [
      { title: "Pod", cell: (pod) => fullName(pod) + (pod.count > 1 ? ` × ${pod.count}` : "") },
      { title: "Outcome", cell: (pod) => status(...POD_OUTCOMES[pod.fate]) },
      { title: "From", cell: (pod) => pod.fromNode },
      { title: "To", cell: (pod) => pod.node },
      pods.some((pod) => pod.waitsFor) && { title: "Waits for", cell: (pod) => pod.waitsFor },
    ].filter(Boolean),
  });
  list.show(grouped(pods, (pod) => [fullName(pod), pod.fate, pod.node]));
  return list;
}

/** Groups items with the same features, and returns the first of each group with a `count`. */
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
