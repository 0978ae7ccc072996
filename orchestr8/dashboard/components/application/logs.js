// The Logs tab of an application.

import { empty, field, fill, h } from "../../lib/ui.js";
import { select } from "../inputs.js";
import { logView } from "../log_view.js";
import { referenceOf } from "./live.js";

const PROJECT = "compose.orchestr8.io/project";

export function logsTab(app, page) {
  const references = () => [...new Set([...app.workloads, ...app.databases].map(referenceOf))];
  let reading = new AbortController();
  return app.view(references, () => {
    if (!references().length) return empty("There are no workloads yet. For the log of a build, see Releases.");
    const project = app.workloads[0]?.metadata.labels?.[PROJECT];
    const options = references().map((each) => [each, each]);
    const [choice, box] = [select(project ? [["", "All services"], ...options] : options), h("div")];
    const show = () => {
      reading.abort();
      reading = new AbortController();
      const signal = AbortSignal.any([page.signal, reading.signal]);
      const pods = choice.value ? { workload: choice.value } : { selector: `${PROJECT}=${project}` };
      fill(box, logView({ namespace: app.metadata.namespace, ...pods, signal }));
    };
    choice.onchange = show;
    show();
    return [choice.length > 1 && h("div", { class: "log-filters choice" }, field("Pods of", choice)), box];
  });
}
