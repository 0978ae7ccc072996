// The Roll back button of an application, with the same requests as `orchestr8 rollback app/NAME`.

import { action, announce, api, command, dialog, fill, h, notice, path } from "../../lib/ui.js";
import { diffView } from "../diff.js";
import { muted, named } from "../object_parts.js";
import { revisionsPath, rollBack } from "../workload_actions.js";

export function rollBackApplicationButton(app) {
  const run = () => {
    const [main, ...others] = app.versionedWorkloads;
    if (!main) throw new Error(`${app.metadata.name} has no earlier revision.`);
    return app.spec.source?.compose && others.length ? rollBackProject(app) : rollBack(main);
  };
  return action("Roll back", { need: { verb: "patch", kind: "Deployment", namespace: app.metadata.namespace }, run });
}

/** Rolls back together the workloads that the project's newest release has changed. */
async function rollBackProject(app) {
  const { namespace, name } = app.metadata;
  const shown = h("div", { class: "stack" });
  const load = async () => {
    const { warnings, steps } = await api.latest(revisionsPath(app));
    fill(
      shown,
      warnings.map((each) => notice("warn", each)),
      steps.map(stepView),
    );
    return steps;
  };
  let steps = await load();
  const run = async () => {
    const reviewed = JSON.stringify(steps);
    steps = await load();
    if (JSON.stringify(steps) !== reviewed) throw new Error(`${name} has changed meanwhile. Review the changes again.`);
    // The dry runs keep a refused patch from leaving the project half rolled back.
    for (const query of ["?dryRun=All", ""]) {
      for (const { workload, patch, patchType } of steps) {
        const [kind, workloadName] = workload.split("/");
        await api.patch(path(kind, namespace, workloadName) + query, patch, patchType);
      }
    }
  };
  const hint = "The data stays as it is. To choose a restore point or another revision, use Roll back under Releases.";
  const body = [shown, muted(hint), command(`orchestr8 rollback ${named(app)}`)];
  if (await dialog({ title: `Roll back ${name}`, body, submit: "Roll back", wide: true, run }))
    announce(`${name} is rolling back.`);
}

const stepView = ({ workload, revision, images, present, earlier }) => [
  h("h3", `${workload} returns to revision ${revision} (${images.join(", ")})`),
  diffView(present, earlier, { label: `Changes to ${workload}` }),
];
