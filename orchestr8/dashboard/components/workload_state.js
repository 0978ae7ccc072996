// Summarises the state of a workload or pod, using only the object itself.

export const ROLLING_KINDS = ["Deployment", "StatefulSet", "DaemonSet"];
export const SCALABLE_KINDS = ["Deployment", "StatefulSet", "ReplicaSet", "ReplicationController"];
export const WORKLOAD_KINDS = [...ROLLING_KINDS, "CronJob", "Job", "ReplicaSet", "ReplicationController"];

const OPERATORS = {
  In: (key, values) => `${key} in (${values})`,
  NotIn: (key, values) => `${key} notin (${values})`,
  Exists: (key) => key,
  DoesNotExist: (key) => `!${key}`,
};
const URGENCY = { bad: 2, warn: 1, unknown: 1 };
const STARTING = /^(Pending|ContainerCreating|PodInitializing|Terminating|Init:\d+\/\d+)$/;

export const controllerOf = (object) => object.metadata.ownerReferences?.find((owner) => owner.controller);

export const conditionOf = (object, type) => object.status?.conditions?.find((each) => each.type === type);

const holds = (object, type) => conditionOf(object, type)?.status === "True";

/** Returns a workload's pod template, or the pod itself. */
export const templateOf = (object) => (object.spec.jobTemplate ?? object).spec.template ?? object;

export const allContainers = ({ spec }) => [...spec.containers, ...(spec.initContainers ?? [])];

export const imagesOf = (object) => (templateOf(object).spec.containers ?? []).map((each) => each.image ?? "");

/** Returns whether a Service selects a pod or pod template of its namespace. */
export function selects(service, pod) {
  const pairs = Object.entries(service.spec.selector ?? {});
  return pairs.length > 0 && pairs.every(([key, value]) => pod.metadata?.labels?.[key] === value);
}

/** Returns the objects with the worst state first, and otherwise in the given order. */
export function failingFirst(objects, stateOf) {
  const groups = Map.groupBy(objects, (each) => URGENCY[stateOf(each).tone] ?? 0);
  return [...groups].sort(([a], [b]) => b - a).flatMap(([, group]) => group);
}

/**
 * Returns the workload's selector in label selector syntax.
 * @param {ApiObject} workload
 */
export function selectorOf({ kind, spec }) {
  const labels = (kind === "ReplicationController" ? spec.selector : spec.selector?.matchLabels) ?? {};
  return [
    ...Object.entries(labels).map(([key, value]) => `${key}=${value}`),
    ...(spec.selector?.matchExpressions ?? []).map((each) => OPERATORS[each.operator](each.key, each.values)),
  ].join(",");
}

/**
 * Returns the number of desired, existing, updated and available pods.
 * @param {ApiObject} workload
 */
export function countsOf({ kind, spec, status = {} }) {
  if (kind === "DaemonSet") {
    return {
      wanted: status.desiredNumberScheduled ?? 0,
      existing: status.currentNumberScheduled ?? 0,
      updated: status.updatedNumberScheduled ?? 0,
      available: status.numberAvailable ?? 0,
    };
  }
  const existing = status.replicas ?? 0;
  const updated = ROLLING_KINDS.includes(kind) ? (status.updatedReplicas ?? 0) : existing;
  return { wanted: spec.replicas ?? 1, existing, updated, available: status.availableReplicas ?? 0 };
}

/** Returns a workload's tone, word and count. "Ready" means that `kubectl rollout status` would finish. */
export function workloadState(workload) {
  const { kind, metadata, spec, status = {} } = workload;
  if (kind === "CronJob") {
    const count = `${status.active?.length ?? 0} active`;
    return spec.suspend ? { tone: "idle", word: "Suspended", count } : { tone: "ok", word: "Scheduled", count };
  }
  if (kind === "Job") return { ...jobState(workload), count: `${status.succeeded ?? 0}/${spec.completions ?? 1}` };
  const { wanted, existing, updated, available } = countsOf(workload);
  const state = (tone, word) => ({ tone, word, count: `${available}/${wanted}` });
  const heldBack = spec.updateStrategy?.type === "OnDelete" ? wanted : spec.updateStrategy?.rollingUpdate?.partition;
  if (metadata.deletionTimestamp) return state("busy", "Terminating");
  if (holds(workload, "Sleeping")) return { tone: "idle", word: "Sleeping", count: `0/${wanted}` };
  if (spec.paused) return state("idle", "Paused");
  if ((status.observedGeneration ?? 0) < metadata.generation) return state("busy", "Rolling out");
  if (conditionOf(workload, "Progressing")?.reason === "ProgressDeadlineExceeded") return state("bad", "Stuck");
  if (updated < wanted - (heldBack ?? 0) || (!heldBack && existing > updated)) return state("busy", "Rolling out");
  if (available < wanted) return available ? state("warn", "Degraded") : state("bad", "Unavailable");
  return wanted ? state("ok", "Ready") : state("idle", "Stopped");
}

function jobState(job) {
  if (holds(job, "Failed")) return { tone: "bad", word: "Failed" };
  if (holds(job, "Complete")) return { tone: "ok", word: "Complete" };
  return job.spec.suspend ? { tone: "idle", word: "Suspended" } : { tone: "busy", word: "Running" };
}

export const exitReason = (ended) => ended.reason || `ExitCode:${ended.exitCode}`;

/** Returns a pod's tone and word. The last status from an unresponsive node is shown as Unknown. */
export function podState(pod) {
  if (conditionOf(pod, "Ready")?.reason === "NodeNotReady") return { tone: "unknown", word: "Unknown" };
  const word = podReason(pod);
  if (word === "Running") return holds(pod, "Ready") ? { tone: "ok", word } : { tone: "warn", word: "Not ready" };
  if (["Completed", "Succeeded", "SchedulingGated"].includes(word)) return { tone: "idle", word };
  return { tone: STARTING.test(word) ? "busy" : "bad", word };
}

function podReason(pod) {
  const { phase = "Pending", reason, initContainerStatuses: inits = [], containerStatuses = [] } = pod.status ?? {};
  if (pod.metadata.deletionTimestamp && !["Succeeded", "Failed"].includes(phase)) return "Terminating";
  if (reason) return reason;
  if (!pod.spec.nodeName) return conditionOf(pod, "PodScheduled")?.reason ?? phase;
  /** @param {ApiObject} containerStatus */
  const trouble = ({ state = {} }) =>
    state.waiting?.reason ?? (state.terminated?.exitCode && exitReason(state.terminated));
  if (inits.length && !holds(pod, "Initialized")) {
    const found = inits.map(trouble).find((each) => each && each !== "PodInitializing");
    return `Init:${found ?? `${inits.filter((each) => each.state?.terminated).length}/${inits.length}`}`;
  }
  return containerStatuses.map(trouble).find(Boolean) ?? (phase === "Succeeded" ? "Completed" : phase);
}

/** @param {ApiObject} pod */
export function restartsOf({ status = {} }) {
  const all = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
  return all.reduce((sum, each) => sum + each.restartCount, 0);
}
