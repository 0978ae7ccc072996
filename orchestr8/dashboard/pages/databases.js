// The Databases page: lists, creates, upgrades and deletes the databases of `orchestr8 database`.

import { createDatabase } from "../components/database_dialog.js";
import { databaseList } from "../components/database_list.js";
import { listOrReason } from "../components/object_parts.js";
import { operationList } from "../components/operations.js";
import { action, h, path, quote, section } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  page.title("Databases");
  page.command(`orchestr8 database list ${page.namespace ? `-n ${quote(page.namespace)}` : "-A"}`);
  const namespace = page.namespace || (page.namespaces.includes("default") ? "" : page.namespaces[0]) || "default";
  const { list, isDatabase, warning } = await databaseList(page, namespace, "No databases yet.");
  const need = { verb: "create", kind: "Deployment", namespace };
  page.actions(
    action("Create database", { need, primary: true, run: () => createDatabase(page.namespaces, namespace) }),
  );
  const rows = await listOrReason(page, path("Deployment", page.namespace), list, (items) => items.filter(isDatabase));
  const upgrades = await operationList(page, {
    matches: ({ spec }) => spec.type === "DatabaseUpgrade",
    empty: "No database was upgraded recently.",
  });
  return h("div", { class: "stack" }, warning, rows, section("Upgrades", upgrades));
}
