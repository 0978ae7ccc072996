// The table of the databases of `orchestr8 database`, with the buttons that import, export, restore, upgrade and delete them.

import {
  action,
  announce,
  api,
  command,
  dialog,
  field,
  fill,
  h,
  notice,
  objectLink,
  path,
  quote,
  status,
  table,
} from "../lib/ui.js";
import { setUpBackupsButton } from "./backup_target/form.js";
import { exportDump, importDump } from "./database_dumps.js";
import { textInput } from "./inputs.js";
import { redrawPage, textColumn } from "./object_parts.js";
import { restoreDatabaseButton } from "./past/buttons.js";
import { followOperation, nameConfirmation } from "./volume_actions.js";

const LABEL = "orchestr8.io/database";
const KINDS = ["Deployment", "Service", "PersistentVolumeClaim", "Secret", "NetworkPolicy"];
const UNREACHABLE = "Databases cannot be backed up or restored, because the backup target cannot be reached.";
const NO_TARGET = "Databases are not backed up, because the cluster has no backup target.";

const address = (...parts) => ["/orchestr8/v1/databases", ...parts.map(encodeURIComponent)].join("/");
const engineOf = ({ metadata }) => metadata.labels?.[`${LABEL}-engine`];
const imageOf = ({ spec }) => spec.template.spec.containers.find(({ name }) => name === "database")?.image;
const claimOf = (database) =>
  database.spec.template.spec.volumes?.find(({ name }) => name === "data")?.persistentVolumeClaim?.claimName;

/** Resolves to a `list` for the Deployments that pass `isDatabase`, and a `warning` if they are not backed up. */
export async function databaseList(page, namespace, empty) {
  const { engines, hasBackupTarget, isTargetUnreachable } = await api.get(address(namespace), { signal: page.signal });
  const list = table({
    label: "Databases",
    filter: false,
    empty,
    columns: [
      { title: "Name", cell: ({ metadata }) => objectLink("Deployment", metadata.namespace, metadata.name) },
      textColumn("Namespace", ({ metadata }) => metadata.namespace),
      textColumn("Engine", (each) => engines[engineOf(each)].title),
      { title: "State", cell: stateOf },
      textColumn("Image", imageOf),
      { title: "Claim", cell: (each) => objectLink("PersistentVolumeClaim", each.metadata.namespace, claimOf(each)) },
      { title: "", cell: (each) => h("div", { class: "row" }, buttons(each, engines)) },
    ],
  });
  const isDatabase = (each) =>
    each.metadata.labels?.[LABEL] === each.metadata.name && Object.hasOwn(engines, engineOf(each)) && claimOf(each);
  const warning = hasBackupTarget
    ? isTargetUnreachable && notice("bad", UNREACHABLE)
    : [notice("warn", NO_TARGET), setUpBackupsButton(redrawPage)];
  return { list, isDatabase, warning };
}

function stateOf({ spec, status: found }) {
  if (found?.conditions?.some((each) => each.type === "Sleeping" && each.status === "True")) {
    return status("idle", "Sleeping");
  }
  if (found?.readyReplicas) return status("ok", "Ready");
  return spec.replicas ? status("warn", "Not ready") : status("idle", "Stopped");
}

function buttons(database, engines) {
  const { namespace, name } = database.metadata;
  const need = (verb) => ({ verb, kind: "Deployment", namespace, name });
  const connect = () => {
    const body = [
      h("p", "To give an application the database's URL, name it on the Deploy page, or run:"),
      command(`orchestr8 deploy . --database ${quote(name)} -n ${namespace}`),
      h("p", "To open its client:"),
      command(`orchestr8 database shell ${quote(name)} -n ${namespace}`),
    ];
    return dialog({ title: `Connect to ${name}`, body });
  };
  const exec = { verb: "create", kind: "Pod", subresource: "exec", namespace };
  const isPostgres = engineOf(database) === "postgres";
  const route = address(namespace, name);
  return [
    action("Connect", { run: connect, writes: false }),
    engineOf(database) !== "valkey" && [
      action("Import", { need: [exec, need("update")], run: () => importDump(route, namespace, name) }),
      action("Export", { need: exec, run: () => exportDump(route, name, isPostgres) }),
    ],
    restoreDatabaseButton(database),
    isPostgres &&
      action("Upgrade", { need: need("update"), run: () => upgrade(namespace, name, engines.postgres.version) }),
    action("Delete", {
      need: need("delete"),
      danger: true,
      run: () => askAndRemove(namespace, name),
      done: `Database ${name} was deleted.`,
    }),
  ];
}

async function upgrade(namespace, name, newest) {
  const version = h("input", { type: "number", required: true, step: 1, value: newest });
  const [image, progress] = [textInput(), h("p", { role: "status" })];
  const body = [
    field("Major version", version),
    field("Image", image, "Leave empty for the official image."),
    notice("busy", "The database stops while its data is copied. After a failure, the old version continues."),
    h("p", "The upgrade continues if you close this dialog. Follow or cancel it on the Databases page."),
    progress,
  ];
  const run = async () => {
    const request = { version: version.valueAsNumber, image: image.value.trim() };
    const report = (text) => fill(progress, text);
    await followOperation(address(namespace, name, "upgrade"), { body: request, report }).finally(() => report(""));
    announce(`${name} runs PostgreSQL ${request.version}.`);
  };
  await dialog({ title: `Upgrade ${name}`, body, submit: "Upgrade", run });
}

async function askAndRemove(namespace, name) {
  const readUsers = async () =>
    (await api.latest(address(namespace, name, "users"))).users.map((each) => `${each.name} (${each.kind})`);
  const users = await readUsers();
  const typed = users.length ? nameConfirmation(name) : null;
  const body = [
    users.length
      ? notice("bad", `${name} is in use. These will fail without it:\n${users.join("\n")}`)
      : h("p", `No application has the URL of ${name}.`),
    h("p", "Its data goes to the trash, and its backups stay."),
    typed?.field,
  ];
  const run = async () => {
    typed?.check();
    const added = (await readUsers()).filter((each) => !users.includes(each));
    if (added.length) throw new Error(`Nothing was deleted, because ${added.join(", ")} has begun to use ${name}.`);
    await remove(namespace, name);
  };
  return dialog({ title: `Delete ${name}`, body, submit: "Delete", danger: true, run });
}

/** Lists everything first, so that a missing permission to list leaves the database whole. */
async function remove(namespace, name) {
  const query = `?labelSelector=${encodeURIComponent(`${LABEL}=${name}`)}`;
  const lists = await Promise.all(KINDS.map((kind) => api.latest(path(kind, namespace) + query)));
  for (const [index, { items }] of lists.entries()) {
    for (const { metadata } of items) {
      await api.delete(path(KINDS[index], namespace, metadata.name), { preconditions: { uid: metadata.uid } });
    }
  }
}
