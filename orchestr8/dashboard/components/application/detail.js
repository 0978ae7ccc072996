// Shows one application: its workloads, releases, logs, variables, domains, databases and backups.

import { action, api, command, dialog, go, h, href, notice, path, tabs } from "../../lib/ui.js";
import { webhookButton } from "../deploy/branch.js";
import { formButton } from "../deploy/links.js";
import { named, problemsOf, redrawPage } from "../object_parts.js";
import { rollBackApplicationButton } from "../past/buttons.js";
import { targetOf } from "../past/request.js";
import { activityPanel } from "./activity.js";
import { LiveApplication } from "./live.js";
import { APPLICATION } from "./summary.js";

// Each function loads the code of a tab, and resolves to its `draw(app, page)`. A visit loads only the tab that it shows.
const TABS = {
  Overview: async () => (await import("./overview.js")).overviewTab,
  Releases: async () => (await import("./releases.js")).releasesTab,
  Timeline: async () => {
    const { pastTimeline } = await import("../past/timeline.js");
    return (app, page) => pastTimeline(page, targetOf(app));
  },
  Logs: async () => (await import("./logs.js")).logsTab,
  Variables: async () => (await import("./variables.js")).variablesTab,
  Domains: async () => (await import("./domains.js")).domainsTab,
  Databases: async () => (await import("./data.js")).databasesTab,
  Backups: async () => (await import("./data.js")).backupsTab,
};

/** @param {Page} page */
export default async function (page) {
  const [namespace, name] = page.parts;
  if (!name) throw new Error("Invalid URL: expected apps/NAMESPACE/NAME.");
  const app = new LiveApplication(namespace, name);
  const instead = [" See ", h("a", { href: href("workloads", { namespace }) }, "Workloads"), " instead."];
  page.title(name, h("a", { href: href("apps") }, "Applications"), `in ${namespace}`);
  page.command(`orchestr8 describe ${named(app)}`);
  const first = Object.keys(TABS).find((label) => label.toLowerCase() === page.query.get("tab")) ?? "Overview";
  try {
    // The tab's code loads while the application is read. If that fails, the tab reports it.
    await Promise.all([app.follow(page), TABS[first]().catch(() => {})]);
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
  return Promise.all([
    activityPanel(app, page),
    problemsOf(page, (subject) => subject.namespace === namespace && isPart(app, subject)),
    tabs(
      Object.entries(TABS).map(([label, load]) => ({ label, draw: async () => (await load())(app, page) })),
      page,
    ),
  ]);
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
