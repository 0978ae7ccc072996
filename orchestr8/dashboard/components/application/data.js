// The Databases and Backups tabs of an application.

import { empty, facts, section } from "../../lib/ui.js";
import { databaseList } from "../database_list.js";
import { formButton } from "../deploy/links.js";
import { volumesView } from "../workload_volumes.js";
import { atRiskOf, lastBackupOf, notBackedUp } from "./summary.js";

export async function databasesTab(app, page) {
  const { namespace, name } = app.metadata;
  const none = `${name} uses no managed database.`;
  const { list, isDatabase, warning } = await databaseList(page, namespace, none);
  app.watch(() => list.show(app.databases.filter(isDatabase)));
  const edit = !app.spec.source?.compose && formButton("Edit databases", app.metadata, { section: "data" });
  return [app.databases.length > 0 && warning, list, edit];
}

export async function backupsTab(app, page) {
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
