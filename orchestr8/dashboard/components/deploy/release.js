// Previews, starts and follows a release. The leader does all of its work (master/applications/).

import { api, path } from "../../lib/ui.js";
import { cancelOperation, operationAddress, startAndFollow } from "../operation_stream.js";
import { askAboutEarlierData } from "./earlier_data.js";

export async function createMissingNamespace({ steps }) {
  const step = steps.find(({ action, object }) => action === "create" && object.kind === "Namespace");
  if (step) await api.post(path("Namespace"), step.object);
}

export class Release {
  isCancelled = false;
  operation = "";

  /** `request` is a ReleaseRequest. `signal` ends the following, but not the release. */
  constructor(namespace, request, signal) {
    this.namespace = namespace;
    this.request = { deletedData: "refuse", ...request };
    this.signal = signal;
  }

  /** Resolves to the plan, and changes nothing. */
  preview(overrides = {}) {
    const address = `/orchestr8/v1/deploy-plan/${this.namespace}/release?diff=true`;
    return this.withQuestions(() => api.post(address, { ...this.request, ...overrides }, { signal: this.signal }));
  }

  /**
   * Resolves to `{host, site, warnings}`. `report(text, tone)` receives each change of the progress.
   * The error of a failed release has a `hint`, and the `log` of the release command or of the crashed pod.
   */
  run(report) {
    return this.withQuestions(() => this.runOnce(report));
  }

  async withQuestions(send) {
    for (;;) {
      try {
        return await send();
      } catch (error) {
        error.hint ??= error.body?.details?.causes?.find(({ field }) => field === "hint")?.message;
        if (!(await askAboutEarlierData(this.request, error.body))) throw error;
      }
    }
  }

  async runOnce(report) {
    this.operation = "";
    const output = new Map(); // by line number, because a master repeats the lines after a lost connection
    const texts = (wanted) => [...output.values()].filter(([kind]) => kind === wanted).map(([, text]) => text);
    const onProgress = (line) => {
      this.operation = operationAddress(line);
      for (const [number, ...rest] of line.output ?? []) output.set(number, rest);
      const step = line.step || "releasing";
      const isFailing = step.includes(" cannot start: ");
      report(isFailing ? step : step[0].toUpperCase() + step.slice(1), isFailing ? "bad" : "busy");
    };
    const last = await startAndFollow(`/orchestr8/v1/app-releases/${this.namespace}`, this.request, {
      signal: this.signal,
      onProgress,
      onReconnect: () => report("Reconnecting"),
    });
    if (last.error)
      throw Object.assign(new Error(last.error.message), {
        body: last.error,
        hint: last.hint ?? "",
        log: [...texts("log"), ...(last.error.reason === "RehearsalFailed" ? texts("warning") : [])],
      });
    return { ...last.result, warnings: texts("warning") };
  }

  /** Cancels the release. `run` rejects once the previous version has been restored. */
  async cancel() {
    if (!this.operation) return;
    this.isCancelled = true;
    await cancelOperation(this.operation);
  }
}
