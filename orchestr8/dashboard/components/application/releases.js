// Shows an application's recent releases and the revisions to which it can roll back.

import { age, h, section, status } from "../../lib/ui.js";
import { muted } from "../object_parts.js";
import { logButton, operationList, phaseTone } from "../operations.js";
import { revisionList, versionOf } from "../revision_list.js";

export function releaseLine(app, release) {
  const { phase = "Pending", version, message, startedAt, operation } = release;
  const row = [
    status(phaseTone(phase), phase),
    version && h("span", { class: "mono" }, version),
    startedAt && muted([age(startedAt), " ago"]),
    operation && logButton(app.metadata.namespace, release, operation),
  ];
  return [h("div", { class: "row" }, row), message && !app.status.message?.includes(message) && muted(message)];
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
