// Drains a node from the browser, with the same rules as `orchestr8 drain --ignore-daemonsets`.

import { api, dialog, field, fill, h, href, meter, notice, objectLink, path, section, status } from "../lib/ui.js";
import { whatIf } from "./outcome.js";
import { replicationView, volumesDependingOn } from "./volume_copies.js";
import { controllerOf } from "./workload_state.js";

const RETRY_MS = 5_000;
const MAX_NAMES = 8;
const RISKS = {
  alone: ["Also evict pods without a controller", "These pods will not be re-created"],
  data: ["Also evict pods with an emptyDir volume", "The emptyDir data of these pods will be lost"],
};

export function setSchedulable(node, isSchedulable) {
  return api.patch(path("node", "", node), { spec: { unschedulable: isSchedulable ? null : true } });
}

/** Asks for confirmation and cordons the node. Resolves to the pods to evict, or null if cancelled. */
export async function confirmDrain(node) {
  const { items } = await api.get(podsOn(node));
  const leaving = items.filter((pod) => !stays(pod));
  const risks = Object.entries(RISKS).flatMap(([name, [label, loss]]) => {
    const pods = leaving.filter((pod) => risksOf(pod).includes(name));
    const input = h("input", { type: "checkbox" });
    return pods.length ? [{ input, label, element: field(label, input, `${loss}: ${names(pods)}`) }] : [];
  });
  const forecast = await whatIf({ action: "drain", nodes: [node] }).then(
    ({ summary }) => `${summary}. `,
    () => "",
  ); // the forecast is optional
  const body = [
    h(
      "p",
      `${node} will be cordoned, and ${leaving.length} of its ${items.length} pods will be evicted, respecting their disruption budgets. DaemonSet pods, static pods and the cluster's proxies stay.`,
    ),
    h("p", forecast, h("a", { href: href("whatif", { drain: node }) }, "What if: see where each pod would go")),
    risks.map(({ element }) => element),
  ];
  const run = async () => {
    const open = risks.find(({ input }) => !input.checked);
    if (open) throw new Error(`Nothing was changed. Tick "${open.label}", or move these pods yourself.`);
    await setSchedulable(node, false);
  };
  if (!(await dialog({ title: `Drain ${node}`, body, submit: "Drain", danger: true, run }))) return null;
  // Pods scheduled while the dialog was open are evicted too, unless they would have needed confirmation.
  const asked = new Set(leaving.map(({ metadata }) => metadata.uid));
  const pods = (await api.get(podsOn(node))).items.filter((pod) => !stays(pod));
  return pods.map((pod) => ({ pod, isAllowed: asked.has(pod.metadata.uid) || !risksOf(pod).length }));
}

export function podsOn(node, namespace = "") {
  return `${path("pod", namespace)}?${new URLSearchParams({ fieldSelector: `spec.nodeName=${node}` })}`;
}

/**
 * Evicts pods and shows the progress in `element`, until `stop` is called or the user leaves the page. The evictions
 * start, and the drain finishes, only when no replicated volume depends on the node.
 */
export class Drain {
  stopped = new AbortController();
  content = h("div", { class: "stack" });
  element = section("Drain", this.content);
  button = h("button", { type: "button", onclick: () => this.stop() }, "Stop draining");
  skipButton = h(
    "button",
    { type: "button", class: "danger", onclick: () => this.skipVolumes() },
    "Drain without waiting",
  );
  /** @type {ReturnType<typeof volumesDependingOn>} */
  awaited = [];
  ignoresVolumes = false;
  isEvicting = false;

  constructor(node, chosen, volumes, signal) {
    this.node = node;
    this.total = chosen.length;
    this.left = new Map(
      chosen.map(({ pod, isAllowed }) => [
        pod.metadata.uid,
        { pod, isAllowed, tone: "idle", why: "is waiting for the volumes" },
      ]),
    );
    this.signal = AbortSignal.any([signal, this.stopped.signal]);
    this.updateVolumes(volumes);
  }

  /** Updates the wait from the cluster's PersistentVolumes, and starts the evictions when it is over. */
  updateVolumes(volumes) {
    if (this.signal.aborted) return;
    this.awaited = this.ignoresVolumes ? [] : volumesDependingOn(this.node, volumes);
    if (!this.awaited.length && !this.isEvicting) {
      this.isEvicting = true;
      for (const each of this.left.values()) this.evict(Object.assign(each, { tone: "busy", why: "evicting" }));
    }
    this.draw();
  }

  skipVolumes() {
    this.ignoresVolumes = true;
    this.updateVolumes([]);
  }

  /** Updates the progress from the pods that are now on the node. */
  update(pods) {
    const present = new Map(pods.map((pod) => [pod.metadata.uid, pod]));
    for (const [uid, each] of this.left) {
      if (present.has(uid)) each.pod = present.get(uid);
      else this.left.delete(uid);
    }
    this.draw();
  }

  stop() {
    this.stopped.abort();
    this.draw();
  }

  async evict(each) {
    const { namespace, name, uid } = each.pod.metadata;
    const eviction = () => ({
      apiVersion: "policy/v1",
      kind: "Eviction",
      metadata: { namespace, name, annotations: { "orchestr8.io/ignore-replication": `${this.ignoresVolumes}` } },
      deleteOptions: { preconditions: { uid } },
    });
    if (!each.isAllowed)
      return Object.assign(each, {
        tone: "warn",
        why: "was scheduled after you confirmed, and would be lost: drain again",
      });
    while (!this.signal.aborted && this.left.has(uid)) {
      try {
        await api.post(path("pod", namespace, name, "eviction"), eviction(), { signal: this.signal });
        Object.assign(each, { tone: "busy", why: "terminating" });
        return this.draw();
      } catch (error) {
        if (this.signal.aborted) return;
        if (error.status === 404) this.left.delete(uid);
        const causes = error.body?.details?.causes?.map(({ message }) => message).join("; ");
        Object.assign(each, { tone: "warn", why: `is waiting: ${causes || error.message}` });
        this.draw();
      }
      await new Promise((done) => setTimeout(done, RETRY_MS));
    }
  }

  draw() {
    const gone = this.total - this.left.size;
    const isStopped = this.signal.aborted;
    if (!this.left.size && !this.awaited.length)
      return void fill(
        this.content,
        notice(
          "ok",
          `The node is drained: ${gone} of ${this.total} pods evicted. Uncordon it to schedule pods on it again.`,
        ),
      );
    const rows = [...this.left.values()].map(({ pod: { metadata }, tone, why }) => {
      const kept =
        metadata.deletionTimestamp &&
        metadata.finalizers &&
        `terminating, blocked by finalizers: ${metadata.finalizers.join(", ")}`;
      const state =
        isStopped && !metadata.deletionTimestamp ? status("idle", "stays") : status(kept ? "warn" : tone, kept || why);
      return h(
        "li",
        objectLink("pod", metadata.namespace, metadata.name, `${metadata.namespace}/${metadata.name}`),
        " ",
        state,
      );
    });
    const progress = meter(this.total ? gone / this.total : 0, `${gone} of ${this.total} pods evicted`, "busy");
    const note = h(
      "span",
      { class: "muted" },
      isStopped ? "Stopped. Drain again to continue." : "Keep this page open until the drain finishes.",
    );
    fill(
      this.content,
      h("div", { class: "row" }, progress, note),
      !isStopped && this.awaited.map(({ label, replication }) => awaitedVolume(label, replication, this.node)),
      h("ul", { class: "draining" }, rows),
      !isStopped && h("div", { class: "row" }, this.button, this.awaited.length > 0 && this.skipButton),
    );
  }
}

function awaitedVolume(label, replication, node) {
  const reason = `Waiting until volume ${label} is Protected, because it needs its copy on ${node}.`;
  return notice("warn", reason, replicationView(replication));
}

/** @param {ApiObject} pod */
function stays({ metadata, status: { phase } = {} }) {
  if (metadata.annotations?.["kubernetes.io/config.mirror"]) return true;
  if (metadata.namespace === "kube-system" && metadata.labels?.["orchestr8.io/ingress"]) return true;
  return controllerOf({ metadata })?.kind === "DaemonSet" && !hasFinished(phase);
}

/** @param {ApiObject} pod */
function risksOf({ metadata, spec, status: { phase } = {} }) {
  if (hasFinished(phase)) return [];
  return [!controllerOf({ metadata }) && "alone", spec.volumes?.some((volume) => volume.emptyDir) && "data"].filter(
    Boolean,
  );
}

function hasFinished(phase) {
  return phase === "Succeeded" || phase === "Failed";
}

function names(pods) {
  const first = pods.slice(0, MAX_NAMES).map(({ metadata }) => `${metadata.namespace}/${metadata.name}`);
  return first.join(", ") + (pods.length > MAX_NAMES ? ` and ${pods.length - MAX_NAMES} more` : "");
}
