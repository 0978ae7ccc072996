// Starts and follows the release of an image, or applies the plan of a Compose file with the user's permissions.

import { api, path } from "../../lib/ui.js";
import { conditionOf, podState, selectorOf, workloadState } from "../workload_state.js";

const POLL_MS = 700;
const TIMEOUT_MINUTES = 10;
const WRITE_ATTEMPTS = 5;
const RECONNECTS = 30;
const RECONNECT_MS = 2_000;
const TRANSIENT = [0, 429, 503, 504];
const PULL_ERRORS = ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"];

/** @param {ApiObject} object */
const objectPath = ({ kind, metadata }) => path(kind, metadata.namespace, metadata.name);

// Unlike api.get, this never returns a state from before the preceding write.
const readLatest = async (address) => (await api.fetch(address)).json();

export const workloadsOf = (plan) =>
  plan.steps.filter(({ action, object }) => action !== "delete" && object.spec?.template).map(({ object }) => object);

export class Rollout {
  isApplied = false;
  isCancelled = false;
  operation = "";

  /** `report(text, tone)` receives each change of the progress. */
  constructor(namespace, signal, report) {
    this.namespace = namespace;
    this.signal = signal;
    this.report = report;
  }

  /**
   * Has the leader release an application (master/applications/route.py), and resolves to `{site, warnings}`.
   * The error of a failed release has a `hint`, and the `log` of the release command or of the crashed pod.
   */
  async release(request) {
    const output = new Map(); // by line number, because a master repeats the lines after a lost connection
    const texts = (wanted) => [...output.values()].filter(([kind]) => kind === wanted).map(([, text]) => text);
    const start = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(request) };
    let last = await this.readRelease(`/orchestr8/v1/app-releases/${this.namespace}`, start, output);
    for (let failures = 0; !last; failures++) {
      if (!this.operation || failures >= RECONNECTS) {
        throw new Error("The connection to the master was lost. If the release has started, it continues.");
      }
      this.report("Reconnecting");
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
      last = await this.readRelease(this.operation, {}, output);
    }
    if (last.error) throw Object.assign(new Error(last.error.message), { hint: last.hint ?? "", log: texts("log") });
    return { site: last.result.site, warnings: texts("warning") };
  }

  /** Resolves to the last line of the response, or to nothing if the connection is lost. */
  async readRelease(address, options, output) {
    try {
      for await (const line of api.lines(address, { ...options, signal: this.signal })) {
        const message = JSON.parse(line);
        if (!message.operation) return message;
        this.operation = `/orchestr8/v1/operations/${this.namespace}/${message.operation}`;
        this.isApplied = true;
        for (const [number, ...rest] of message.output ?? []) output.set(number, rest);
        const step = message.step || "releasing";
        const isFailing = step.includes(" cannot start: ");
        this.report(isFailing ? step : step[0].toUpperCase() + step.slice(1), isFailing ? "bad" : "busy");
      }
    } catch (error) {
      this.signal.throwIfAborted();
      if (!this.operation || !TRANSIENT.includes(error.status ?? 0)) throw error;
    }
  }

  /** Cancels the release. `release` rejects once the previous version has been restored. */
  async cancel() {
    this.isCancelled = true;
    const response = await api.fetch(`${this.operation}/cancel`, { method: "POST" });
    await response.text(); // lines of progress, which are not one JSON value
  }

  /** Writes the objects, each after its dependencies are met. */
  async apply(plan) {
    for (const step of plan.steps) {
      for (const { workload, container, condition, required } of step.dependsOn) {
        const other = workloadsOf(plan).find(({ metadata }) => metadata.name === workload);
        await this.waitForWorkload(other, { container, condition, required });
      }
      await this.write(step);
    }
    this.isApplied = true;
  }

  /** @param {ApiObject} step */
  async write({ action, object }) {
    this.signal.throwIfAborted();
    this.report(`Applying ${object.kind} ${object.metadata.name}`);
    if (action === "update") await update(object);
    if (action === "delete" || action === "recreate") await this.remove(object);
    if (action === "create" || action === "recreate") await api.post(path(object.kind, this.namespace), object);
  }

  async remove(object) {
    await api.delete(objectPath(object), { propagationPolicy: "Foreground" });
    const selector = new URLSearchParams({ fieldSelector: `metadata.name=${object.metadata.name}` });
    await this.waitWhile(async () => {
      const { items } = await readLatest(`${path(object.kind, this.namespace)}?${selector}`);
      return items.length && [`Deleting ${object.kind} ${object.metadata.name}`];
    });
  }

  /** Resolves to the VOLUME paths of each image (see api/images/inspection.py). */
  async inspectImages([plain, withResources]) {
    const create = (each) => api.post(path("Pod", this.namespace), each);
    const created = await create(plain).catch((error) =>
      error.status === 403 ? create(withResources) : Promise.reject(error),
    );
    const volumes = {};
    try {
      await this.waitWhile(async () => {
        const pod = await readLatest(objectPath(created));
        for (const { name, image } of plain.spec.containers) {
          const { waiting, terminated } = containerStatus(pod, name).state ?? {};
          if (PULL_ERRORS.includes(waiting?.reason)) throw new Error(waiting.message || `cannot pull ${image}`);
          if (!terminated) return [`Pulling ${image}: ${describePod(pod)}`];
          if (terminated.reason !== "ImageInspected") {
            throw new Error(`Node ${pod.spec.nodeName} could not inspect ${image}. Check that it has been upgraded.`);
          }
          volumes[image] = JSON.parse(terminated.message).volumes ?? [];
        }
      });
    } finally {
      await api.delete(objectPath(created));
    }
    return volumes;
  }

  /** Waits until a workload is ready, or until one of its containers meets a `depends_on` condition. */
  waitForWorkload(object, { container = "", condition = "", required = true } = {}) {
    return this.waitWhile(async () => {
      const workload = await readLatest(objectPath(object));
      const selector = new URLSearchParams({ labelSelector: selectorOf(workload) });
      const { items } = await readLatest(`${path("Pod", this.namespace)}?${selector}`);
      const pods = items.filter(({ metadata }) => !metadata.deletionTimestamp);
      if (hasReached(workload, pods, container, condition)) return;
      const pod = pods.find((each) => podState(each).tone !== "ok");
      const { word } = workloadState(workload);
      const refusal = conditionOf(workload, "ReplicaFailure")?.message;
      const hasGivenUp = word === "Failed" || word === "Stuck";
      const isFailing = hasGivenUp || refusal || (pod && podState(pod).tone === "bad");
      if (isFailing && !required) return;
      const reason = refusal ?? (pod ? describePod(pod) : word);
      if (hasGivenUp) throw new Error(`${object.metadata.name} has failed: ${reason}`);
      return isFailing
        ? [`${object.metadata.name} cannot start: ${reason}`, "bad"]
        : [`Waiting for ${object.metadata.name}: ${reason}`];
    });
  }

  /** Resolves to the host's report (see host_route.py) once it has a proxy and a certificate. */
  async waitForHost(host) {
    let site;
    await this.waitWhile(async () => {
      site = await api.get(`/orchestr8/v1/ingress-hosts/${this.namespace}/${host}`);
      if (site.taken) throw new Error(`Another application already uses ${host}.`);
      if (!site.addresses.length) return ["Waiting for an Ingress proxy, which needs its ports to be free on a node"];
      if (site.issuer) return;
      const { items } = await api.get(`${path("Event", this.namespace)}?fieldSelector=reason%3DCertificateFailed`);
      const failed = items.findLast(({ message }) => message.split(": ")[0].split(", ").includes(host));
      const challenge = site.dns01 ? "is validated through a DNS record" : `must point at ${site.addresses[0]}`;
      const advice = site.acme ? `${host} ${challenge}.` : Object.values(site.problems).join(" ");
      return failed
        ? [`No certificate for ${failed.message}. ${advice}`, "bad"]
        : [`Waiting for a certificate: ${advice}`];
    });
    return site;
  }

  /** Polls for as long as `findObstacle` resolves to a [text, tone], or the master is unavailable. */
  async waitWhile(findObstacle) {
    const deadline = performance.now() + TIMEOUT_MINUTES * 60_000;
    const tolerate = (error) => (TRANSIENT.includes(error.status) ? [error.message] : Promise.reject(error));
    for (;;) {
      const obstacle = await findObstacle().catch(tolerate);
      this.signal.throwIfAborted();
      if (!obstacle) return;
      if (performance.now() > deadline) throw new Error(`Timed out after ${TIMEOUT_MINUTES} minutes. ${obstacle[0]}`);
      this.report(...obstacle);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
}

/** Replaces an object, unless more than its status has changed since the plan was made. */
async function update(object) {
  const version = ({ uid, generation, labels, resourceVersion }) =>
    JSON.stringify([uid, generation ?? resourceVersion, labels]);
  let { resourceVersion } = object.metadata;
  for (let attempt = 0; attempt < WRITE_ATTEMPTS; attempt++) {
    try {
      return await api.put(objectPath(object), { ...object, metadata: { ...object.metadata, resourceVersion } });
    } catch (error) {
      if (error.status !== 409) throw error;
    }
    const { metadata } = await readLatest(objectPath(object));
    if (version(metadata) !== version(object.metadata)) break;
    resourceVersion = metadata.resourceVersion;
  }
  throw new Error(`${object.kind} ${object.metadata.name} was changed by another client. Preview it again.`);
}

const containerStatus = (pod, name) => pod.status?.containerStatuses?.find((each) => each.name === name) ?? {};

function hasReached(workload, pods, container, condition) {
  const { word } = workloadState(workload);
  if (word === "Complete" || word === "Stopped") return true;
  if (word === "Rolling out") return false;
  const statuses = pods.map((pod) => containerStatus(pod, container));
  if (condition === "service_completed_successfully")
    return statuses.some(({ state }) => state?.terminated?.exitCode === 0);
  if (condition === "service_healthy") return statuses.some(({ ready }) => ready);
  if (condition) return statuses.some(({ state, restartCount }) => state?.running || state?.terminated || restartCount);
  // A Job may be a server whose restarts are disabled, so it need not complete.
  return word === "Ready" || (workload.kind === "Job" && pods.some((pod) => podState(pod).tone === "ok"));
}

function describePod(pod) {
  const { word } = podState(pod);
  const [{ startupProbe, ports }] = pod.spec.containers;
  const probed = startupProbe?.tcpSocket?.port;
  if (word === "Not ready" && probed) {
    return `nothing listens on port ${ports?.find(({ name }) => name === probed)?.containerPort ?? probed} yet`;
  }
  const container = pod.status?.containerStatuses?.find(({ state }) => state?.waiting?.message);
  const waiting = container?.state.waiting;
  if (waiting?.reason === "CrashLoopBackOff") return `container ${container.name} keeps crashing`;
  return (waiting ?? conditionOf(pod, "PodScheduled"))?.message || word;
}
