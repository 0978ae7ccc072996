// Shows one workload: its URLs, ports, rollout, variables, traffic, volumes, usage, pods, revisions and timeline.
import { age, facts, fill, h, href, meter, objectLink, path, section, status, table, tabs } from "../lib/ui.js";
import { editHostButton } from "./host_editor.js";
import {
  ageColumn,
  editButton,
  goneNotice,
  labelFacts,
  lines,
  listOrReason,
  nameColumns,
  named,
  podTable,
  problemsOf,
  redrawPage,
  stateColumn,
} from "./object_parts.js";
import { rollBackButton } from "./past/buttons.js";
import { targetOf } from "./past/request.js";
import { pastTimeline } from "./past/timeline.js";
import { revisionList, versionOf } from "./revision_list.js";
import { workloadTraffic } from "./site_traffic.js";
import { timelineOf } from "./timeline.js";
import { workloadUsage } from "./usage_graph.js";
import { editVariablesButton } from "./variable_editor.js";
import { accessView } from "./workload_access.js";
import { deleteButton, restartButton, resumeButton, scaleButton } from "./workload_actions.js";
import { runCommandButton } from "./workload_command.js";
import {
  conditionOf,
  controllerOf,
  countsOf,
  failingFirst,
  imagesOf,
  podState,
  ROLLING_KINDS,
  SCALABLE_KINDS,
  selectorOf,
  WORKLOAD_KINDS,
  workloadState,
} from "./workload_state.js";
import { variableList } from "./workload_variables.js";
import { volumesView } from "./workload_volumes.js";

const REVISIONS_SECONDS = 10; // only updates the healthy durations; workload changes also trigger a refresh

/** @param {Page} page */
export default async function (page) {
  const [namespace, lowerKind, name] = page.parts;
  const kind = WORKLOAD_KINDS.find((each) => each.toLowerCase() === lowerKind);
  if (!kind || !name) throw new Error("Invalid URL: expected workloads/NAMESPACE/KIND/NAME.");
  const reference = { kind, metadata: { namespace, name } };
  const rolls = ROLLING_KINDS.includes(kind);
  page.title(name, h("a", { href: href("workloads", { namespace }) }, "Workloads"), `${kind} in ${namespace}`);
  page.command(`orchestr8 describe ${named(reference)}`);

  const summary = h("div", { class: "stack" });
  const labels = h("div");
  const revisions = rolls && revisionList(page, reference);
  const variables = h("div", { class: "stack variables", tabindex: 0, role: "region", "aria-label": "Variables" });
  const [access, volumes] = await Promise.all([accessView(page, namespace), volumesView(page, namespace)]);
  let pods = [];
  let workload;
  let drawnUid;
  await page.liveObject(kind, namespace, name, (object) => {
    drawnUid ??= object?.metadata.uid ?? "";
    // Re-created under the same name, so it has different pods.
    if (object && object.metadata.uid !== drawnUid) return redrawPage();
    if (revisions && object && versionOf(object) !== versionOf(workload) && workload) revisions.refresh();
    if (workload && !object) return redrawPage(); // remove its buttons and revisions too
    if (object && (!workload || object.metadata.generation !== workload.metadata.generation)) {
      access.show(object, pods);
      fill(variables, variableList(object));
      volumes.showWorkloads([object]);
    }
    workload = object;
    fill(summary, object ? summaryOf(object) : goneNotice(kind, namespace, name));
    fill(labels, object && labelFacts(object));
  });
  if (!workload) return summary;

  page.actions(
    h("a", { class: "button", href: href("logs", namespace, lowerKind, name) }, "Logs"),
    kind !== "CronJob" && runCommandButton(reference),
    rolls && restartButton(reference),
    rolls && rollBackButton(reference),
    SCALABLE_KINDS.includes(kind) && scaleButton(reference),
    editButton(reference),
    deleteButton(reference),
  );
  const onPods = (items) => {
    pods = items;
    access.show(workload, pods);
    return failingFirst(pods, podState);
  };
  const [problems, children] = await Promise.all([
    problemsOf(
      page,
      (subject) => subject.kind === lowerKind && subject.namespace === namespace && subject.name === name,
    ),
    kind === "CronJob" ? jobsOf(page, workload) : podsOf(page, workload, onPods),
    revisions && page.every(REVISIONS_SECONDS, revisions.refresh),
  ]);
  const state = section(rolls ? "Rollout" : kind, summary);
  const usage = {
    namespace,
    workload: `${kind}/${name}`,
    selector: selectorOf(workload),
    countPods: () => pods.length,
    rolloutTimes: () => (revisions ? revisions.times() : []),
    signal: page.signal,
  };
  const overview = () => [
    h(
      "div",
      { class: "grid" },
      h(
        "div",
        { class: "stack" },
        section("Access", access, rolls && editHostButton(reference)),
        section("Variables", variables, (rolls || kind === "CronJob") && editVariablesButton(reference)),
      ),
      state,
    ),
    rolls && workloadTraffic(usage),
    section("Volumes", volumes),
    kind !== "CronJob" && section("Usage", workloadUsage(usage)),
    children,
    revisions && section("Revisions", revisions.element),
    section("Labels and annotations", labels),
  ];
  const all = [
    { label: "Overview", draw: overview },
    rolls && { label: "Timeline", draw: () => pastTimeline(page, targetOf(reference)) },
    { label: rolls ? "Events" : "Timeline", draw: () => timelineOf(page, reference) },
  ].filter(Boolean);
  return [problems, tabs(all, page)];
}

function summaryOf(workload) {
  const { kind, metadata, spec } = workload;
  const { tone, word } = workloadState(workload);
  const owner = controllerOf(workload);
  const trouble = [conditionOf(workload, "ReplicaFailure"), conditionOf(workload, "Failed")].find(
    (each) => each?.status === "True",
  );
  const kindFacts = { CronJob: cronJobFacts, Job: jobFacts }[kind] ?? replicaFacts;
  return facts([
    ["State", h("div", { class: "row" }, status(tone, word), trouble?.message, spec.paused && resumeButton(workload))],
    ...kindFacts(workload),
    ["Images", lines(imagesOf(workload).map((image) => h("span", { class: "mono" }, image)))],
    owner && ["Controlled by", objectLink(owner.kind, metadata.namespace, owner.name)],
    ["Age", age(metadata.creationTimestamp)],
  ]);
}

const progress = (count, wanted, more = "") =>
  meter(wanted && count / wanted, `${count} of ${wanted}${more}`, count < wanted ? "busy" : "ok");

function replicaFacts(workload) {
  const { wanted, existing, updated, available } = countsOf(workload);
  const old = existing > updated ? `, and ${existing - updated} old` : "";
  const strategy = (workload.spec.strategy ?? workload.spec.updateStrategy)?.type;
  return [
    strategy && ["Up to date", progress(updated, wanted, old)],
    ["Available", progress(available, wanted)],
    strategy && ["Strategy", strategy],
  ];
}

/** @param {ApiObject} job */
const jobFacts = ({ spec, status = {} }) => [
  ["Succeeded", progress(status.succeeded ?? 0, spec.completions ?? 1)],
  ["Pods", `${status.active ?? 0} active, ${status.failed ?? 0} failed`],
];

/** @param {ApiObject} cronJob */
function cronJobFacts({ spec, status = {} }) {
  const ago = (time) => (time ? [age(time), " ago"] : "never");
  return [
    ["Schedule", [h("span", { class: "mono" }, spec.schedule), ` in ${spec.timeZone ?? "UTC"}`]],
    ["Last run", ago(status.lastScheduleTime)],
    ["Last success", ago(status.lastSuccessfulTime)],
  ];
}

async function podsOf(page, workload, rowsOf) {
  const { namespace } = workload.metadata;
  const listPath = `${path("Pod", namespace)}?labelSelector=${encodeURIComponent(selectorOf(workload))}`;
  return section("Pods", await listOrReason(page, listPath, podTable(namespace, { filter: false }), rowsOf));
}

async function jobsOf(page, { metadata: { namespace, uid } }) {
  const columns = [...nameColumns(namespace), stateColumn(workloadState), ageColumn];
  const list = table({ label: "Jobs", columns, filter: false, empty: "There are no Jobs." });
  const own = (jobs) => jobs.filter((job) => controllerOf(job)?.uid === uid);
  return section("Jobs", await listOrReason(page, path("Job", namespace), list, own));
}
