// Changes an application that `deploy` made through a release, so that its probes, certificate and followers change too.

import { action, api, fill, h, notice, path } from "../../lib/ui.js";
import { Release } from "./release.js";
import { failureDetails } from "./views.js";

/** @param {ApiObject} workload */
export const isApplication = ({ kind, metadata }) =>
  kind === "Deployment" && metadata.labels?.["orchestr8.io/application"] === metadata.name;

/** @param {ApiObject} deployment */
export function mainContainer({ metadata, spec }) {
  const { containers } = spec.template.spec;
  return containers.find(({ name }) => name === metadata.name) ?? containers[0];
}

/** A release that a dialog starts. `element` shows its progress, or the log of its failure. */
export class ApplicationChange {
  element = h("div", { class: "stack", "aria-live": "polite" });

  /** Resolves once the application runs with `fields`, which are those of the Deploy form. */
  async release({ metadata: { namespace, name } }, fields) {
    const deployment = await api.latest(path("Deployment", namespace, name)); // its image may have changed meanwhile
    return this.run(namespace, { application: { name, image: mainContainer(deployment).image, ...fields } });
  }

  async run(namespace, request) {
    const closed = new AbortController();
    this.element.closest("dialog")?.addEventListener("close", () => closed.abort());
    const release = new Release(namespace, request, closed.signal);
    const cancel = h("div", action("Cancel release", { run: () => release.cancel() }));
    const report = (text, tone = "busy") =>
      fill(this.element, notice(tone, `${text}\nIt continues if you close this.`), release.operation && cancel);
    try {
      // The preview marks invalid fields, and asks about earlier data without leaving a failed operation.
      if (request.database) await release.preview();
      report("Starting the release");
      return await release.run(report);
    } catch (error) {
      fill(this.element, failureDetails(error));
      throw error;
    }
  }
}
