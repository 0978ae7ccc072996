// Shows one application: its workloads, releases, logs, variables, domains, databases and backups.

import { action, api, command, dialog, go, h, href, notice, path, tabs } from "../../lib/ui.js";
import { webhookButton } from "../deploy/branch.js";
import { formButton } from "../deploy/links.js";
import { named, problemsOf, redrawPage } from "../object_parts.js";
import { rollBackApplicationButton } from "../past/buttons.js";
import { targetOf } from "../past/request.js";
import { activityPanel } from "./activity.js";
import { LiveApplication } from "./live.js";
import { overviewTab } from "./overview.js";
import { APPLICATION } from "./summary.js";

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
    const { deletedApplication } = await import("./deleted.js");
    return (await deletedApplication(page, app)) ?? missing;
  }

  page.actions(
    formButton("Edit", app.metadata, {}, true),
    app.spec.source?.git && webhookButton(app.metadata),
    rollBackApplicationButton(app),
    deleteButton(app),
  );
  // Only the first tab is loaded with the page.
  const all = {
    Overview: () => overviewTab(app, page),
    Releases: async () => (await import("./releases.js")).releasesTab(app, page),
    Timeline: async () => (await import("../past/timeline.js")).pastTimeline(page, targetOf(app)),
    Logs: async () => (await import("./logs.js")).logsTab(app, page),
    Variables: async () => (await import("./variables.js")).variablesTab(app),
    Domains: async () => (await import("./domains.js")).domainsTab(app, page),
    Databases: async () => (await import("./data.js")).databasesTab(app, page),
    Backups: async () => (await import("./data.js")).backupsTab(app, page),
  };
  return [
    activityPanel(app, page),
    await problemsOf(page, (subject) => subject.namespace === namespace && isPart(app, subject)),
    tabs(
      Object.entries(all).map(([label, draw]) => ({ label, draw })),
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

/** The application's own problem is left out, because the Overview shows it as its health. */
function isPart({ metadata, status: { workloads = [], databases = [], claims = [] } }, { kind, name }) {
  const names = {
    source: [metadata.name],
    ingress: [metadata.name, `${metadata.name}-ingress`],
    deployment: databases,
    persistentvolumeclaim: claims,
  };
  return [...workloads, ...(names[kind] ?? []).map((each) => `${kind}/${each}`)].includes(`${kind}/${name}`);
}
