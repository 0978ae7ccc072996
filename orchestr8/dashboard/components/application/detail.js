// Shows one application: its workloads, releases, logs, variables, domains, databases and backups.

import {
  action,
  api,
  bytes,
  command,
  dialog,
  empty,
  facts,
  field,
  fill,
  go,
  h,
  href,
  notice,
  objectLink,
  path,
  section,
  status,
  table,
  tabs,
} from "../../lib/ui.js";
import { databaseList } from "../database_list.js";
import { diskBytes, diskUse, followVolumes } from "../disk_use.js";
import { select } from "../inputs.js";
import { logView } from "../log_view.js";
import {
  editButton,
  imagesColumn,
  lines,
  nameColumns,
  named,
  problemsOf,
  redrawPage,
  stateColumn,
  textColumn,
} from "../object_parts.js";
import { rollBackApplicationButton } from "../past/buttons.js";
import { targetOf } from "../past/request.js";
import { pastTimeline } from "../past/timeline.js";
import { versionOf } from "../revision_list.js";
import { editVariablesButton } from "../variable_editor.js";
import { restartButton, scaleButton } from "../workload_actions.js";
import { runCommandButton } from "../workload_command.js";
import { ROLLING_KINDS, SCALABLE_KINDS, workloadState } from "../workload_state.js";
import { variableList } from "../workload_variables.js";
import { volumesView } from "../workload_volumes.js";
import { deletedApplication } from "./deleted.js";
import { domainsTab } from "./domains.js";
import { LiveApplication, referenceOf } from "./live.js";
import { readRevisions, releaseLine, releasesTab } from "./releases.js";
import { APPLICATION, atRiskOf, healthOf, lastBackupOf, urlLink } from "./summary.js";

const PROJECT = "compose.orchestr8.io/project";

/** @param {Page} page */
export default async function (page) {
  const [namespace, name] = page.parts;
  if (!name) throw new Error("Invalid URL: expected apps/NAMESPACE/NAME.");
  const app = new LiveApplication(namespace, name);
  const instead = [" See ", h("a", { href: href("workloads", { namespace }) }, "Workloads"), " instead."];
  page.title(name, h("a", { href: href("apps") }, "Applications"), `in ${namespace}`);
  page.command(`orchestr8 describe ${named(app)}`);
  try {
    await app.follow(page);
  } catch (error) {
    if (error.status !== 403) throw error;
    return notice("warn", `You do not have permission to list applications in ${namespace}.`, instead);
  }
  const { exists } = app;
  app.watch(() => app.exists === exists || redrawPage());
  if (!exists) {
    const missing = notice("idle", `Application ${name} was not found in namespace ${namespace}.`, instead);
    return (await deletedApplication(page, app)) ?? missing;
  }

  page.actions(rollBackApplicationButton(app), editButton(app, APPLICATION), deleteButton(app));
  const all = {
    Overview: overviewTab,
    Releases: releasesTab,
    Timeline: () => pastTimeline(page, targetOf(app)),
    Logs: logsTab,
    Variables: variablesTab,
    Domains: domainsTab,
    Databases: databasesTab,
    Backups: backupsTab,
  };
  return [
    await problemsOf(page, (subject) => subject.namespace === namespace && isPart(app, subject)),
    tabs(
      Object.entries(all).map(([label, draw]) => ({ label, draw: () => draw(app, page) })),
      page,
    ),
  ];
}

function deleteButton(app) {
  const { namespace, name } = app.metadata;
  const run = async () => {
    const { claims = [], databases = [] } = app.status;
    const kept = [...databases.map((each) => `database ${each}`), ...claims.map((each) => `claim ${each}`)];
    const body = [
      h("p", `${name} will stop, and its host names will no longer be served.`),
      kept.length > 0 && h("p", `Its data is kept: ${kept.join(", ")}.`),
      command(`orchestr8 delete ${named(app)}`),
    ];
    const remove = () => api.delete(path(APPLICATION, namespace, name)).then(() => go(href("apps")));
    await dialog({ title: `Delete ${name}`, body, submit: "Delete", danger: true, run: remove });
  };
  const need = { verb: "delete", group: APPLICATION.group, resource: APPLICATION.plural, namespace, name };
  return action("Delete", { need, run, danger: true });
}

function isPart({ metadata, status: { workloads = [], databases = [], claims = [] } }, { kind, name }) {
  const names = {
    application: [metadata.name],
    source: [metadata.name],
    ingress: [metadata.name, `${metadata.name}-ingress`],
    deployment: databases,
    persistentvolumeclaim: claims,
  };
  return [...workloads, ...(names[kind] ?? []).map((each) => `${kind}/${each}`)].includes(`${kind}/${name}`);
}

function overviewTab(app, page) {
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

const notBackedUp = ({ status: { unprotected } }) => ["Not backed up", unprotected && lines(unprotected)];

function sourceOf({ metadata: { namespace, name }, spec }) {
  const { image, upload, git, compose } = spec.source ?? {};
  const place = git
    ? objectLink("Source", namespace, name, `${git.branch || "the default branch"} of ${git.url}`)
    : upload?.repository || upload?.directory;
  return image ? `Image ${image}` : [compose ? "Compose project" : "Dockerfile", place && [" in ", place]];
}

function logsTab(app, page) {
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

function variablesTab(app) {
  const card = (workload) =>
    section(
      `${workload.kind} ${workload.metadata.name}`,
      variableList(workload),
      workload.kind !== "Job" && editVariablesButton(workload),
    );
  return app.view(
    () => app.workloads.map(({ metadata }) => [metadata.uid, metadata.generation]),
    () => (app.workloads.length ? app.workloads.map(card) : empty("There are no workloads yet.")),
  );
}

async function databasesTab(app, page) {
  const { namespace, name } = app.metadata;
  const link = h("a", { href: href("databases", { namespace }) }, "Create one");
  const none = [`${name} uses no managed database. `, link, ", and name it when you deploy."];
  const { list, isDatabase, warning } = await databaseList(page, namespace, none);
  app.watch(() => list.show(app.databases.filter(isDatabase)));
  return [app.databases.length > 0 && warning, list];
}

async function backupsTab(app, page) {
  const volumes = await volumesView(page, app.metadata.namespace, ({ claimName }) => claimName);
  const none = empty(`${app.metadata.name} has no volumes, so there is nothing to back up.`);
  app.watch(() => {
    volumes.showWorkloads([...app.workloads, ...app.databases]);
    none.hidden = app.status.claims?.length > 0 || app.status.unprotected?.length > 0;
  });
  // Unlike the table's details, the status is readable without cluster-wide access.
  const last = app.view(
    () => app.status,
    () => facts([["Last backup", none.hidden && lastBackupOf(app)], ["At risk", atRiskOf(app)], notBackedUp(app)]),
  );
  return section("Volumes", last, volumes, none);
}
