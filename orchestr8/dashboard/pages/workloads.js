// The Workloads page: lists workloads of all kinds, or shows one if the URL has a namespace, kind and name.

import {
  ageColumn,
  imagesColumn,
  keyOf,
  nameColumns,
  scopeOption,
  stateColumn,
  textColumn,
} from "../components/object_parts.js";
import { rollBackButton } from "../components/past/buttons.js";
import { hasFailingPods, severityTone } from "../components/problem_list.js";
import { restartButton } from "../components/workload_actions.js";
import {
  controllerOf,
  failingFirst,
  ROLLING_KINDS,
  WORKLOAD_KINDS,
  workloadState,
} from "../components/workload_state.js";
import { action, fill, go, h, href, may, notice, path, table } from "../lib/ui.js";

/** Returns whether another workload owns this one, as a Deployment owns its ReplicaSets. */
const isPart = (workload) => WORKLOAD_KINDS.includes(controllerOf(workload)?.kind);

/** Returns the state of a row. A workload's own status says "Rolling out" even while its new pods cannot start. */
const rowState = (row) =>
  row.problem ? { tone: severityTone(row.problem), word: row.problem.reason } : workloadState(row);

const buttons = (workload) =>
  ROLLING_KINDS.includes(workload.kind) &&
  h("div", { class: "row buttons" }, restartButton(workload), rollBackButton(workload));

/** @param {Page} page */
export default async function (page) {
  if (page.parts.length) return (await import("../components/workload_detail.js")).default(page);
  const { namespace } = page;
  page.title("Workloads");
  page.command(`orchestr8 get deployments,statefulsets,daemonsets,cronjobs,jobs ${scopeOption(namespace)}`);
  page.actions(action("Deploy", { need: toDeploy(namespace), run: () => go(href("deploy")), primary: true }));
  const mayDeploy = await may(toDeploy(namespace));
  const list = table({
    label: "Workloads",
    empty: ["There are no workloads yet. ", mayDeploy && h("a", { href: href("deploy") }, "Deploy an application")],
    compact: true,
    columns: [
      ...nameColumns(namespace),
      textColumn("Kind", (workload) => workload.kind),
      stateColumn(rowState),
      textColumn("Pods", (workload) => workloadState(workload).count),
      imagesColumn,
      ageColumn,
      { title: "", class: "secondary", cell: buttons },
    ],
  });
  const refusal = h("div");
  const byKind = new Map();
  let problems = new Map();
  const withProblem = (workload) => {
    const [problem] = problems.get(`${workload.kind.toLowerCase()} ${keyOf(workload)}`) ?? [];
    return problem ? { ...workload, problem } : workload;
  };
  const drawList = () => {
    const all = [...byKind.values()].flatMap((each) => each ?? []).sort((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1));
    list.show(failingFirst(all.map(withProblem), rowState));
  };
  const firstReport = page.problems((report) => {
    problems = Map.groupBy(report.problems.filter(hasFailingPods), ({ hurts }) => hurts);
    drawList();
  });
  const draw = (kind) => (items, error) => {
    byKind.set(kind, error ? null : items.filter((each) => !isPart(each)));
    drawList();
    const refused = WORKLOAD_KINDS.filter((each) => byKind.get(each) === null);
    fill(refusal, refused.length > 0 && notice("idle", `You do not have permission to list: ${refused.join(", ")}.`));
  };
  await Promise.all(WORKLOAD_KINDS.map((kind) => page.live(path(kind, namespace), draw(kind), { optional: true })));
  await firstReport; // otherwise the rows would be reordered just after they appear
  return [refusal, list];
}

function toDeploy(namespace) {
  return { verb: "create", kind: "Deployment", namespace: namespace || "default" };
}
