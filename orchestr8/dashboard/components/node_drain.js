// Starts and follows a drain, which the leader runs (master/drain/route.py), and shows the maintenance window.

import {
  action,
  announce,
  api,
  command,
  dialog,
  field,
  fill,
  h,
  href,
  notice,
  path,
  section,
  status,
} from "../lib/ui.js";
import { whatIf } from "./outcome.js";

const DRAINS = "/orchestr8/v1/drains";
const OPERATIONS = "/orchestr8/v1/operations/kube-system";
const CHANGE_NODES = { verb: "patch", kind: "Node" };
const RECONNECT_MS = 2_000;
const TRANSIENT = [0, 429, 503, 504];
const OPTIONS = {
  force: ["Also evict pods without a controller", "These pods will not be re-created."],
  deleteEmptyDirData: ["Also evict pods with an emptyDir volume", "Their emptyDir data will be lost."],
  reboot: ["Reboot the host afterwards", "The node is uncordoned when it is Ready again."],
};

export function setSchedulable(node, isSchedulable) {
  return api.patch(path("node", "", node), { spec: { unschedulable: isSchedulable ? null : true } });
}

export function podsOn(node, namespace = "") {
  return `${path("pod", namespace)}?${new URLSearchParams({ fieldSelector: `spec.nodeName=${node}` })}`;
}

/** Asks for the options of a drain, and has a master check them. Resolves to its parameters, or null if cancelled. */
export async function confirmDrain(node) {
  const inputs = Object.keys(OPTIONS).map((name) => ({ name, input: h("input", { type: "checkbox" }) }));
  /** @returns {ApiObject} */
  const parameters = () => ({
    nodes: [node],
    ignoreDaemonSets: true,
    ...Object.fromEntries(inputs.map(({ name, input }) => [name, input.checked])),
  });
  const check = () => api.post(`${DRAINS}?dryRun=All`, parameters());
  const forecast = await whatIf({ action: "drain", nodes: [node] }).then(
    ({ summary }) => `${summary}. `,
    () => "",
  ); // the forecast is optional
  const outages = h("div", { class: "stack" });
  inputs[inputs.length - 1].input.onchange = async () => {
    const { warnings } = await check().catch((error) => ({ warnings: [error.message] }));
    fill(outages, parameters().reboot && warnings.map((text) => notice("warn", text)));
  };
  const body = [
    h(
      "p",
      `${node} will be cordoned, and its pods will be evicted, respecting their disruption budgets. DaemonSet pods, static pods and the cluster's proxies stay.`,
    ),
    h("p", forecast, h("a", { href: href("whatif", { drain: node }) }, "What if: see where each pod would go")),
    inputs.map(({ name, input }) => field(OPTIONS[name][0], input, OPTIONS[name][1])),
    outages,
  ];
  const run = async () => {
    const { refusals } = await check();
    if (refusals.length)
      throw new Error(`Nothing was changed: ${refusals[0].replace(/\(use (\S+) to override\)/g, advice)}`);
  };
  return (await dialog({ title: `Drain ${node}`, body, submit: "Drain", danger: true, run })) ? parameters() : null;
}

function advice(_, flag) {
  return `(tick "${OPTIONS[flag === "--force" ? "force" : "deleteEmptyDirData"][0]}")`;
}

/** Shows the output and the current step of one drain in `element`. Leaving the page does not stop the drain. */
export class Drain {
  content = h("div", { class: "stack" });
  element = section("Drain", this.content);
  stopButton = action("Stop draining", { need: CHANGE_NODES, run: () => this.cancel() });
  skipButton = action("Drain without waiting", { need: CHANGE_NODES, danger: true, run: () => this.skipVolumes() });
  lines = new Map(); // by number, because a master repeats them after a lost connection
  name = "";
  step = "";
  /** @type {Node | null} */
  outcome = null;
  following = Promise.resolve();

  constructor(parameters, signal) {
    this.parameters = parameters;
    this.signal = signal;
  }

  /** Resolves to the unfinished drain of a node, which is then followed, or to null. */
  static async find(node, signal) {
    const { items } = await api.get(DRAINS, { signal }).catch(() => ({ items: [] }));
    const found = items.findLast((each) => !each.isFinished && each.parameters.nodes.includes(node));
    if (!found) return null;
    const drain = new Drain(found.parameters, signal);
    drain.name = found.name;
    drain.following = drain.follow(`${OPERATIONS}/${found.name}`, {});
    return drain;
  }

  start() {
    [this.name, this.step, this.outcome] = ["", "", null];
    this.lines.clear();
    const body = JSON.stringify(this.parameters);
    this.following = this.follow(DRAINS, { method: "POST", headers: { "content-type": "application/json" }, body });
  }

  async follow(address, options) {
    this.draw();
    try {
      let last = await this.read(address, options);
      while (!last) {
        if (!this.name) throw new Error("The connection was lost. If the drain has started, it continues.");
        await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
        last = await this.read(`${OPERATIONS}/${this.name}`, {});
      }
      if (last.error) throw new Error(last.error.message);
      const drained = "The node is drained. Uncordon it to schedule pods on it again.";
      this.outcome = notice("ok", this.parameters.reboot ? "The drain and reboot have finished." : drained);
    } catch (error) {
      this.outcome = notice("warn", `The drain has stopped: ${error.message}`);
    }
    this.draw();
  }

  /** Resolves to the last line of the response, or to nothing if the connection is lost. */
  async read(address, options) {
    try {
      for await (const line of api.lines(address, { ...options, signal: this.signal })) {
        const message = JSON.parse(line);
        if (this.name && TRANSIENT.includes(message.error?.code)) return;
        if (!message.operation) return message;
        for (const [number, , text] of message.output ?? []) this.lines.set(number, text);
        const isChanged = message.output || message.operation !== this.name || (message.step ?? "") !== this.step;
        [this.name, this.step] = [message.operation, message.step ?? ""];
        if (isChanged) this.draw();
      }
    } catch (error) {
      this.signal.throwIfAborted();
      if (!this.name || !TRANSIENT.includes(error.status ?? 0)) throw error;
    }
  }

  /** Resolves to whether the drain has ended. */
  async cancel() {
    try {
      await (await api.fetch(`${OPERATIONS}/${this.name}/cancel`, { method: "POST" })).text();
      await this.following;
      return true;
    } catch (error) {
      announce(error.message, "bad");
      return false;
    }
  }

  async skipVolumes() {
    if (!(await this.cancel())) return;
    this.parameters = { ...this.parameters, ignoreReplication: true };
    this.start();
  }

  draw() {
    const maySkip = !this.parameters.reboot && this.step.startsWith("waiting for replicated volumes");
    const progress = [
      h("div", { class: "row" }, status("busy", this.step || "draining")),
      h("p", { class: "muted" }, "The drain continues if you leave this page."),
      this.name && h("div", { class: "row" }, this.stopButton, maySkip && this.skipButton),
    ];
    const lines = [...this.lines.values()].map((text) => h("li", text));
    fill(this.content, lines.length > 0 && h("ul", { class: "draining" }, lines), this.outcome ?? progress);
  }
}

/** Resolves to the content of the section on the maintenance window, or to null without the permission. */
export async function maintenanceView(signal) {
  const found = await api.get("/orchestr8/v1/drains/window", { signal }).catch(() => null);
  if (!found) return null;
  const perNode = (textsOf) => found.nodes.flatMap((node) => textsOf(node).map((text) => `${node.name}: ${text}`));
  const warnings = [
    ...perNode((node) => (node.rebootReason ? [`needs a reboot, because ${node.rebootReason}`] : [])),
    ...(found.window ? perNode((node) => node.updateProblems) : []),
    ...found.warnings,
  ];
  const setting = found.window
    ? [h("p", `${found.window} ${found.timeZone} (${found.state})`), command("orchestr8 cluster maintenance show")]
    : [
        h(
          "p",
          "The window is off, so no host is rebooted automatically. An administrator can set it under ",
          h("a", { href: href("settings") }, "Settings"),
          ", or with:",
        ),
        command("orchestr8 cluster maintenance set 'Sun 03:00-05:00' --timezone UTC"),
      ];
  return section(
    "Maintenance window",
    h(
      "div",
      { class: "stack" },
      setting,
      warnings.map((text) => notice("warn", text)),
    ),
  );
}
