// The Overview tab of an application: its health, what its data risks, its graphs, its previews and its workloads.

import { bytes, facts, h, href, objectLink, section, table } from "../../lib/ui.js";
import { diskBytes, diskUse, followVolumes } from "../disk_use.js";
import { imagesColumn, muted, nameColumns, stateColumn, textColumn } from "../object_parts.js";
import { versionOf } from "../revision_list.js";
import { restartButton, scaleButton } from "../workload_actions.js";
import { runCommandButton } from "../workload_command.js";
import { ROLLING_KINDS, SCALABLE_KINDS, workloadState } from "../workload_state.js";
import { applicationGraphs } from "./graphs.js";
import { healthView } from "./health.js";
import { previewsCard } from "./previews.js";
import { readRevisions, releaseLine } from "./releases.js";
import { atRiskOf, lastBackupOf, notBackedUp, urlLink } from "./summary.js";
import { waitingUpdates } from "./updates.js";

export function overviewTab(app, page) {
  const volumesOf = followVolumes(page, app.metadata.namespace, () => app.draw());
  const buttons = (workload) =>
    h(
      "div",
      { class: "row buttons" },
      ROLLING_KINDS.includes(workload.kind) && [runCommandButton(workload), restartButton(workload)],
      SCALABLE_KINDS.includes(workload.kind) && scaleButton(workload),
    );
  const list = table({
    label: "Workloads",
    filter: false,
    empty: "There are no workloads that you can see.",
    columns: [
      ...nameColumns(app.metadata.namespace),
      textColumn("Kind", ({ kind }) => kind),
      stateColumn(workloadState),
      textColumn("Pods", (workload) => workloadState(workload).count),
      imagesColumn,
      { title: "", cell: buttons },
    ],
  });
  app.watch(() => list.show(app.workloads));
  const health = app.view(
    () => [app.status.health, app.status.reason, app.status.message, app.status.remedy, app.status.since],
    () => healthView(app),
  );
  const release = app.view(
    () => [app.spec, app.status, app.versionedWorkloads.map(versionOf)],
    async () => releaseFacts(app, await readRevisions(app)),
  );
  const data = app.view(
    () => [app.status, volumesOf(app)?.map(diskUseKey)],
    () => dataFacts(app, volumesOf(app)),
  );
  const state = h("section", { class: "card", "aria-label": "Status" }, health, release);
  return [
    h("div", { class: "overview" }, state, section("Data", data)),
    waitingUpdates(app, page),
    applicationGraphs(app, page),
    previewsCard(app, page),
    section("Workloads", list),
  ];
}

const diskUseKey = (volume) => bytes(diskBytes([volume]));

function releaseFacts(app, revisions) {
  const { urls = [], version, currentRelease, lastGoodRelease } = app.status;
  const isGood = currentRelease?.operation === lastGoodRelease?.operation;
  const isRolledBack = lastGoodRelease?.isRolledBack;
  const isRunning = !app.status.heldFor || currentRelease?.phase === "Succeeded"; // the spec may hold a failed change
  return facts([
    ["URL", urls.length ? h("div", { class: "row urls" }, urls.map(urlLink)) : muted("none")],
    ["Version", version && h("span", { class: "mono" }, version)],
    ["Source", isRunning && sourceOf(app)],
    ["Release command", isRunning && app.spec.releaseCommand && h("code", app.spec.releaseCommand)],
    ["Latest release", currentRelease && releaseLine(app, currentRelease, revisions)],
    ["Last good release", !isGood && !isRolledBack && lastGoodRelease && releaseLine(app, lastGoodRelease, revisions)],
  ]);
}

function dataFacts(app, volumes) {
  const { namespace, name } = app.metadata;
  const { claims = [], unprotected = [], atRisk } = app.status;
  if (!claims.length && !unprotected.length)
    return h("p", { class: "muted" }, `${name} has no volume and no database, so the cluster keeps no data for it.`);
  const backups = h("a", { href: href("apps", namespace, name, { tab: "backups" }) }, "Show the backups");
  return facts([
    ["At risk", atRisk && [atRiskOf(app), muted(" if its nodes are lost now")]],
    ["Last backup", h("div", { class: "row" }, h("span", lastBackupOf(app)), backups)],
    notBackedUp(app),
    ["Disk", volumes?.length > 0 && diskUse(volumes)],
  ]);
}

function sourceOf({ metadata: { namespace, name }, spec }) {
  const { image, upload, git, compose } = spec.source ?? {};
  const place = git
    ? objectLink("Source", namespace, name, `${git.branch || "the default branch"} of ${git.url}`)
    : upload?.repository || upload?.directory;
  if (upload?.pasted) return "Pasted Compose file";
  return image ? `Image ${image}` : [compose ? "Compose project" : "Dockerfile", place && [" in ", place]];
}
