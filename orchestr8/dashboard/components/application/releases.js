// Shows an application's recent releases and the revisions to which it can roll back.

import { action, age, h, section, status } from "../../lib/ui.js";
import { muted } from "../object_parts.js";
import { logButton, operationList, phaseTone } from "../operations.js";
import { revisionList, versionOf } from "../revision_list.js";
import { rollBack } from "../workload_actions.js";
import { ROLLING_KINDS } from "../workload_state.js";

const rollingWorkloads = (app) => app.workloads.filter(({ kind }) => ROLLING_KINDS.includes(kind));

export function releaseLine({ metadata }, release) {
  const { phase = "Pending", version, message, startedAt, operation } = release;
  const row = [
    status(phaseTone(phase), phase),
    version && h("span", { class: "mono" }, version),
    startedAt && muted([age(startedAt), " ago"]),
    operation && logButton(metadata.namespace, release, operation),
  ];
  return [h("div", { class: "row" }, row), message && muted(message)];
}

export function rollBackApplicationButton(app) {
  const run = () => {
    const [main] = rollingWorkloads(app);
    if (!main) throw new Error(`${app.metadata.name} has no earlier revision.`);
    return rollBack(main);
  };
  return action("Roll back", { need: { verb: "patch", kind: "Deployment", namespace: app.metadata.namespace }, run });
}

/** @param {Page} page */
export async function releasesTab(app, page) {
  const { namespace, name } = app.metadata;
  const targets = () => [`application/${name}`, `deployment/${name}`, ...(app.status.workloads ?? [])];
  const recent = await operationList(
    { ...page, namespace },
    {
      matches: ({ spec }) => targets().includes(spec.target),
      empty: "No release has run in the last two days.",
    },
  );
  // Workers made with --from have the revisions of the main workload.
  const versioned = () => rollingWorkloads(app).filter(({ metadata }) => !metadata.labels?.["orchestr8.io/follows"]);
  const card = async (workload) => {
    const { element, refresh } = revisionList(page, workload);
    await refresh();
    return section(`Revisions of ${workload.metadata.name}`, element);
  };
  const revisions = app.view(
    () => [versioned().map(versionOf), app.status.currentRelease?.phase],
    () => Promise.all(versioned().map(card)),
  );
  return [section("Recent releases", recent), revisions];
}
