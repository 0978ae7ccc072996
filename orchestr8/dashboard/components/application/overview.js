// The Overview tab of an application.

import { bytes, facts, h, objectLink, section, status, table } from "../../lib/ui.js";
import { diskBytes, diskUse, followVolumes } from "../disk_use.js";
import { imagesColumn, lines, nameColumns, stateColumn, textColumn } from "../object_parts.js";
import { versionOf } from "../revision_list.js";
import { restartButton, scaleButton } from "../workload_actions.js";
import { runCommandButton } from "../workload_command.js";
import { ROLLING_KINDS, SCALABLE_KINDS, workloadState } from "../workload_state.js";
import { readRevisions, releaseLine } from "./releases.js";
import { atRiskOf, healthOf, lastBackupOf, notBackedUp, urlLink } from "./summary.js";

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
  const summary = app.view(
    () => [app.spec, app.status, app.versionedWorkloads.map(versionOf), volumesOf(app)?.map(diskUseKey)],
    async () => summaryOf(app, await readRevisions(app), volumesOf(app)),
  );
  return [section("Status", summary), section("Workloads", list)];
}

const diskUseKey = (volume) => bytes(diskBytes([volume]));

function summaryOf(app, revisions, volumes) {
  const { message, remedy, urls = [], version, currentRelease, lastGoodRelease } = app.status;
  const { tone, word } = healthOf(app);
  const isGood = currentRelease?.operation === lastGoodRelease?.operation;
  return facts([
    ["Health", h("div", { class: "row" }, status(tone, word), message)],
    ["Next", remedy && h("code", remedy)],
    ["URL", lines(urls.map(urlLink))],
    ["Version", version && h("span", { class: "mono" }, version)],
    ["Source", sourceOf(app)],
    ["Release command", app.spec.releaseCommand && h("code", app.spec.releaseCommand)],
    ["Latest release", currentRelease && releaseLine(app, currentRelease, revisions)],
    ["Last good release", !isGood && lastGoodRelease && releaseLine(app, lastGoodRelease, revisions)],
    ["Disk", volumes?.length > 0 && diskUse(volumes)],
    ["Last backup", lastBackupOf(app)],
    ["At risk", atRiskOf(app)],
    notBackedUp(app),
  ]);
}

function sourceOf({ metadata: { namespace, name }, spec }) {
  const { image, upload, git, compose } = spec.source ?? {};
  const place = git
    ? objectLink("Source", namespace, name, `${git.branch || "the default branch"} of ${git.url}`)
    : upload?.repository || upload?.directory;
  return image ? `Image ${image}` : [compose ? "Compose project" : "Dockerfile", place && [" in ", place]];
}
