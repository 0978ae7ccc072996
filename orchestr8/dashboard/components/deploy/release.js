// Previews, starts and follows a release. The leader does all of its work (master/applications/).

import { api, path } from "../../lib/ui.js";
import { askAboutEarlierData } from "./earlier_data.js";

const RECONNECTS = 30;
const RECONNECT_MS = 2_000;
const TRANSIENT = [0, 429, 503, 504];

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
    return this.withQuestions(() => this.startAndFollow(report));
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

  async startAndFollow(report) {
    this.operation = "";
    const output = new Map(); // by line number, because a master repeats the lines after a lost connection
    const texts = (wanted) => [...output.values()].filter(([kind]) => kind === wanted).map(([, text]) => text);
    const start = {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(this.request),
    };
    let last = await this.readRelease(`/orchestr8/v1/app-releases/${this.namespace}`, start, output, report);
    for (let failures = 0; !last; failures++) {
      if (!this.operation || failures >= RECONNECTS) {
        throw new Error("The connection to the master was lost. If the release has started, it continues.");
      }
      report("Reconnecting");
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
      last = await this.readRelease(this.operation, {}, output, report);
    }
    if (last.error)
      throw Object.assign(new Error(last.error.message), {
        body: last.error,
        hint: last.hint ?? "",
        log: [...texts("log"), ...(last.error.reason === "RehearsalFailed" ? texts("warning") : [])],
      });
    return { ...last.result, warnings: texts("warning") };
  }

  /** Resolves to the last line of the response, or to nothing if the connection is lost. */
  async readRelease(address, options, output, report) {
    try {
      for await (const line of api.lines(address, { ...options, signal: this.signal })) {
        const message = JSON.parse(line);
        if (!message.operation) return message;
        this.operation = `/orchestr8/v1/operations/${this.namespace}/${message.operation}`;
        for (const [number, ...rest] of message.output ?? []) output.set(number, rest);
        const step = message.step || "releasing";
        const isFailing = step.includes(" cannot start: ");
        report(isFailing ? step : step[0].toUpperCase() + step.slice(1), isFailing ? "bad" : "busy");
      }
    } catch (error) {
      this.signal.throwIfAborted();
      if (!this.operation || !TRANSIENT.includes(error.status ?? 0)) throw error;
    }
  }

  /** Cancels the release. `run` rejects once the previous version has been restored. */
  async cancel() {
    if (!this.operation) return;
    this.isCancelled = true;
    const response = await api.fetch(`${this.operation}/cancel`, { method: "POST" });
    await response.text(); // lines of progress, which are not one JSON value
  }
}
