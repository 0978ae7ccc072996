// Shows an application's recent releases and the revisions to which it can roll back.

import { age, api, h, section, status } from "../../lib/ui.js";
import { inFormWords } from "../deploy/words.js";
import { muted } from "../object_parts.js";
import { logButton, operationList, phaseTone } from "../operations.js";
import { revisionsPath } from "../past/buttons.js";
import { revisionList, versionOf } from "../revision_list.js";

/** Resolves to the revisions of each workload. They only refine `releaseLine`, so a failure gives none. */
export const readRevisions = (app) =>
  Promise.all(
    app.versionedWorkloads.map((each) =>
      api.get(revisionsPath(each)).then(
        ({ revisions }) => revisions,
        () => [],
      ),
    ),
  );

/** A release's own revision is the first that a workload has run since the release began. */
function wasRolledBack({ startedAt }, revisions) {
  const runs = revisions
    .flatMap(({ createdAt, since, outcome }) => [createdAt, since].map((at) => ({ at: Date.parse(at), outcome })))
    .filter(({ at }) => at >= Date.parse(startedAt));
  return runs.toSorted((a, b) => a.at - b.at)[0]?.outcome === "rolled back";
}

export function releaseLine(app, release, revisionsByWorkload) {
  const { phase = "Pending", version, message, startedAt, operation } = release;
  const isUndone = phase === "Succeeded" && revisionsByWorkload.some((each) => wasRolledBack(release, each));
  const row = [
    isUndone ? status("idle", "Rolled back") : status(phaseTone(phase), phase),
    version && h("span", { class: "mono" }, version),
    startedAt && muted([age(startedAt), " ago"]),
    operation && logButton(app.metadata.namespace, release, operation),
  ];
  return [
    h("div", { class: "row" }, row),
    message && !app.status.message?.includes(message) && muted(inFormWords(message)),
  ];
}

/** @param {Page} page */
export async function releasesTab(app, page) {
  const { namespace, name } = app.metadata;
  const targets = () => [`app/${name}`, `application/${name}`, `deployment/${name}`, ...(app.status.workloads ?? [])];
  const recent = await operationList(
    { ...page, namespace },
    {
      matches: ({ spec }) => targets().includes(spec.target),
      empty: "No release has run in the last two days.",
    },
  );
  const card = async (workload) => {
    const { element, refresh } = revisionList(page, workload);
    await refresh();
    return section(`Revisions of ${workload.metadata.name}`, element);
  };
  const revisions = app.view(
    () => [app.versionedWorkloads.map(versionOf), app.status.currentRelease?.phase],
    () => Promise.all(app.versionedWorkloads.map(card)),
  );
  return [section("Recent releases", recent), revisions];
}
