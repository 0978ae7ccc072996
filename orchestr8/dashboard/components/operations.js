// Lists the backups, restores, moves and rollbacks that are running or have recently finished.

import { action, age, api, h, status, table } from "../lib/ui.js";
import { listOrReason, textColumn } from "./object_parts.js";

const GROUP = "ops.orchestr8.io";
const TONES = { Succeeded: "ok", Failed: "bad", Cancelled: "idle", Undoing: "warn" };
const FINISHED = ["Succeeded", "Failed", "Cancelled"];

const listPath = (namespace) =>
  `/apis/${GROUP}/v1/${namespace ? `namespaces/${encodeURIComponent(namespace)}/` : ""}operations`;
const startOf = (operation) => operation.status?.startedAt ?? operation.metadata.creationTimestamp;

/** @param {ApiObject} operation */
function operationState({ status: { phase = "Pending", progress = "", message = "" } = {} }) {
  return [
    status(TONES[phase] ?? "busy", `${phase} ${progress}`.trim()),
    message && h("div", { class: "muted" }, message),
  ];
}

/** @param {ApiObject} operation */
function cancelButton({ metadata: { namespace, name }, spec, status: { phase = "", requester = null } = {} }) {
  if (FINISHED.includes(phase) || spec.cancel || !requester) return null;
  return action("Cancel", {
    need: { verb: "patch", group: GROUP, resource: "operations", namespace, name },
    run: () => api.patch(`${listPath(namespace)}/${encodeURIComponent(name)}`, { spec: { cancel: true } }),
    done: `Operation ${name} is being cancelled, unless it is already switching to the new data.`,
  });
}

/**
 * Resolves to a live table of the page's operations, newest first.
 * @param {Page} page
 */
export function operationList(page) {
  const list = table({
    label: "Operations",
    filter: false,
    empty: "No backup, restore, move or rollback has run recently.",
    columns: [
      textColumn("Name", ({ metadata }) => `${page.namespace ? "" : `${metadata.namespace}/`}${metadata.name}`),
      textColumn("Operation", ({ spec }) => `${spec.type} of ${spec.target}`),
      { title: "State", cell: operationState },
      textColumn("Requested by", (operation) => operation.status?.requester?.user ?? "the cluster"),
      { title: "Started", cell: (operation) => [age(startOf(operation)), " ago"], sort: startOf },
      { title: "", cell: cancelButton },
    ],
  });
  const newestFirst = (items) => items.toSorted((a, b) => startOf(b).localeCompare(startOf(a)));
  return listOrReason(page, listPath(page.namespace), list, newestFirst);
}
