// Shows one application: its workloads, releases, logs, variables, domains, databases and backups.

import { action, api, command, dialog, empty, facts, go, h, href, notice, path, section, tabs } from "../../lib/ui.js";
import { databaseList } from "../database_list.js";
import { webhookButton } from "../deploy/branch.js";
import { formButton } from "../deploy/links.js";
import { named, problemsOf, redrawPage } from "../object_parts.js";
import { rollBackApplicationButton } from "../past/buttons.js";
import { targetOf } from "../past/request.js";
import { pastTimeline } from "../past/timeline.js";
import { variableList } from "../workload_variables.js";
import { volumesView } from "../workload_volumes.js";
import { activityPanel } from "./activity.js";
import { deletedApplication } from "./deleted.js";
import { domainsTab } from "./domains.js";
import { LiveApplication } from "./live.js";
import { logsTab } from "./logs.js";
import { overviewTab } from "./overview.js";
import { releasesTab } from "./releases.js";
import { APPLICATION, atRiskOf, lastBackupOf, notBackedUp } from "./summary.js";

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

  page.actions(
    formButton("Edit", app.metadata, {}, true),
    app.spec.source?.git && webhookButton(app.metadata),
    rollBackApplicationButton(app),
    deleteButton(app),
  );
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
    activityPanel(app, page),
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

function variablesTab(app) {
  const card = (workload) => section(`${workload.kind} ${workload.metadata.name}`, variableList(workload));
  return app.view(
    () => app.workloads.map(({ metadata }) => [metadata.uid, metadata.generation]),
    () => [
      formButton("Edit variables", app.metadata, { section: "variables" }),
      app.workloads.length ? app.workloads.map(card) : empty("There are no workloads yet."),
    ],
  );
}

async function databasesTab(app, page) {
  const { namespace, name } = app.metadata;
  const none = `${name} uses no managed database.`;
  const { list, isDatabase, warning } = await databaseList(page, namespace, none);
  app.watch(() => list.show(app.databases.filter(isDatabase)));
  const edit = !app.spec.source?.compose && formButton("Edit databases", app.metadata, { section: "data" });
  return [app.databases.length > 0 && warning, list, edit];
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
