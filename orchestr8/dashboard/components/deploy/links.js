// Leads to an application's form, without loading it.

import { action, go, href, missingPermission } from "../../lib/ui.js";
import { APPLICATION } from "../application/summary.js";

const permissions = (namespace) => [
  { verb: "create", kind: "Deployment", namespace },
  { verb: "patch", group: APPLICATION.group, resource: APPLICATION.plural, namespace },
];

export const refusalToDeploy = (namespace) => missingPermission(permissions(namespace));

/** `query` can name a `section` of the form, or ask to `correct` a failed change. */
export const formButton = (label, { namespace, name }, query = {}, primary = false) =>
  action(label, {
    need: permissions(namespace),
    primary,
    writes: false,
    run: () => go(href("deploy", namespace, name, query)),
  });

/** Returns a button that reviews one change of the spec in a dialog. */
export const changeButton = (label, { namespace, name }, title, change) =>
  action(label, {
    need: permissions(namespace),
    run: async () => (await import("./review.js")).changeInDialog({ namespace, name }, title, change),
  });

/** Returns the name of the application whose form decides a workload's variables and domains, or "". */
export function applicationOf({ kind, metadata: { name, labels = {} } }) {
  const project = labels["compose.orchestr8.io/project"];
  if (project) return project.toLowerCase().replaceAll("_", "-").replace(/^\d/, "x-$&");
  return kind === "Deployment" && labels["orchestr8.io/application"] === name ? name : "";
}
