// The Variables tab of an application.

import { empty, section } from "../../lib/ui.js";
import { formButton } from "../deploy/links.js";
import { variableList } from "../workload_variables.js";

export function variablesTab(app) {
  const card = (workload) => section(`${workload.kind} ${workload.metadata.name}`, variableList(workload));
  return app.view(
    () => app.workloads.map(({ metadata }) => [metadata.uid, metadata.generation]),
    () => [
      formButton("Edit variables", app.metadata, { section: "variables" }),
      app.workloads.length ? app.workloads.map(card) : empty("There are no workloads yet."),
    ],
  );
}
