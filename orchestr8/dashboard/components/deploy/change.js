// Changes an application that `deploy` made through a release, so that its probes, certificate and followers change too.

import { api, fill, h, notice, path } from "../../lib/ui.js";
import { Rollout } from "./rollout.js";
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
    const closed = new AbortController();
    this.element.closest("dialog")?.addEventListener("close", () => closed.abort());
    const report = (text, tone = "busy") =>
      fill(this.element, notice(tone, `${text}\nIt continues if you close this.`));
    const application = { name, image: mainContainer(deployment).image, ...fields };
    report("Starting the release");
    try {
      return await new Rollout(namespace, closed.signal, report).release({ application });
    } catch (error) {
      fill(this.element, failureDetails(error));
      throw error;
    }
  }
}
