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
import { restartButton, rollBackButton } from "../components/workload_actions.js";
import { controllerOf, ROLLING_KINDS, WORKLOAD_KINDS, workloadState } from "../components/workload_state.js";
import { action, fill, h, notice, path, table } from "../lib/ui.js";

const EXAMPLE = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
        - name: web
          image: docker.io/library/nginx:stable
`;

/** Returns whether another workload owns this one, as a Deployment owns its ReplicaSets. */
const isPart = (workload) => WORKLOAD_KINDS.includes(controllerOf(workload)?.kind);

const buttons = (workload) =>
  ROLLING_KINDS.includes(workload.kind) &&
  h("div", { class: "row buttons" }, restartButton(workload), rollBackButton(workload));

/** @param {Page} page */
export default async function (page) {
  if (page.parts.length) return (await import("../components/workload_detail.js")).default(page);
  const { namespace } = page;
  page.title("Workloads");
  page.command(`orchestr8 get deployments,statefulsets,daemonsets,cronjobs,jobs ${scopeOption(namespace)}`);
  page.actions(createButton(namespace || "default"));
  const list = table({
    label: "Workloads",
    empty: "There are no workloads.",
    columns: [
      ...nameColumns(namespace),
      textColumn("Kind", (workload) => workload.kind),
      stateColumn(workloadState),
      textColumn("Pods", (workload) => workloadState(workload).count),
      imagesColumn,
      ageColumn,
      { title: "", cell: buttons },
    ],
  });
  const refusal = h("div");
  const byKind = new Map();
  const draw = (kind) => (items, error) => {
    byKind.set(kind, error ? null : items.filter((each) => !isPart(each)));
    list.show([...byKind.values()].flatMap((each) => each ?? []).sort((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1)));
    const refused = WORKLOAD_KINDS.filter((each) => byKind.get(each) === null);
    fill(refusal, refused.length > 0 && notice("idle", `You do not have permission to list: ${refused.join(", ")}.`));
  };
  await Promise.all(WORKLOAD_KINDS.map((kind) => page.live(path(kind, namespace), draw(kind), { optional: true })));
  return [refusal, list];
}

function createButton(namespace) {
  const run = async () =>
    (await import("../components/edit.js")).openEditor({ namespace, text: EXAMPLE, title: "New workload" });
  return action("Create", { need: { verb: "create", kind: "Deployment", namespace }, run, primary: true });
}
