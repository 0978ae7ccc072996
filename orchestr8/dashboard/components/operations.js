// Lists the operations that are running or have recently finished, and shows the log of a release.

import { action, age, api, command, dialog, empty, failure, fill, h, notice, quote, status, table } from "../lib/ui.js";
import { logFigure } from "./crash_log.js";
import { inFormWords } from "./deploy/words.js";
import { listOrReason, textColumn } from "./object_parts.js";
import { cancelOperation, operationAddress } from "./operation_stream.js";

const GROUP = "ops.orchestr8.io";
const TONES = { Succeeded: "ok", Failed: "bad", Cancelled: "idle", Undoing: "warn" };
const FINISHED = ["Succeeded", "Failed", "Cancelled"];
const POLL_MS = 1_500;

export const phaseTone = (phase) => TONES[phase] ?? "busy";

export const isFinished = (operation) => FINISHED.includes(operation.status?.phase);

const readOperation = (namespace, name) => api.get(`${operationsPath(namespace)}/${encodeURIComponent(name)}`);

export const operationsPath = (namespace) =>
  `/apis/${GROUP}/v1/${namespace ? `namespaces/${encodeURIComponent(namespace)}/` : ""}operations`;
const startOf = (operation) => operation.status?.startedAt ?? operation.metadata.creationTimestamp;

/** @param {ApiObject} operation */
function operationState({ status: { phase = "Pending", progress = "", message = "" } = {} }) {
  return [
    status(phaseTone(phase), `${phase} ${progress}`.trim()),
    message && h("div", { class: "muted" }, inFormWords(message)),
  ];
}

/**
 * Requesters may cancel their own operations without a further permission.
 * @param {ApiObject} operation
 */
export function cancelButton(operation, user, label = "Cancel") {
  const {
    metadata: { namespace, name },
    spec,
    status: { requester = null } = {},
  } = operation;
  if (isFinished(operation) || spec.cancel || !requester) return null;
  return action(label, {
    need: requester.user === user ? [] : { verb: "patch", group: GROUP, resource: "operations", namespace, name },
    run: () => cancelOperation(operationAddress({ namespace, operation: name })),
  });
}

/**
 * Resolves to a live table of the page's operations, newest first.
 * @param {Page} page
 * @param {{matches?: (operation: ApiObject) => boolean, empty?: string}} [options]
 */
export function operationList(page, { matches = () => true, ...options } = {}) {
  /** @param {ApiObject} operation */
  const log = ({ metadata: { namespace, name }, spec }) =>
    spec.type === "Release" && logButton(namespace, { operation: name }, name);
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
      { title: "", cell: (each) => h("div", { class: "row buttons" }, log(each), cancelButton(each, page.user)) },
    ],
    ...options,
  });
  const newestFirst = (items) => items.filter(matches).toSorted((a, b) => startOf(b).localeCompare(startOf(a)));
  return listOrReason(page, operationsPath(page.namespace), list, newestFirst);
}

export function logButton(namespace, release, name) {
  const onclick = () => showLog(namespace, release, name);
  return h("button", { type: "button", class: "quiet", "aria-label": `Log of ${name}`, onclick }, "Log");
}

/** Only a master can decrypt the report of a rehearsal. Its first message has all the output so far. */
async function revealedOutput(namespace, name) {
  const address = `/orchestr8/v1/operations/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;
  for await (const line of api.lines(address)) return JSON.parse(line).output ?? [];
  return [];
}

/** Shows the output of a release until the user closes it. The operation expires sooner than the records that name it. */
async function showLog(namespace, release, name) {
  const body = h("div", { class: "stack" });
  const follow = command(`orchestr8 rollout follow ${quote(release.operation)} -n ${quote(namespace)}`);
  const figure = logFigure({ isExpanded: true });
  let isOpen = true;
  dialog({ title: `Log of ${name}`, body: [body, follow], wide: true }).then(() => {
    isOpen = false;
  });
  for (; isOpen; await new Promise((resolve) => setTimeout(resolve, POLL_MS))) {
    try {
      const { phase, message, error, output = [] } = (await readOperation(namespace, release.operation)).status;
      const isRestricted = output.some(([, kind]) => kind === "restricted");
      const lines = isRestricted ? await revealedOutput(namespace, release.operation) : output;
      const log = lines.length > 0 && figure.show("Log", lines.map(([, , text]) => text).join("\n"));
      const hint = inFormWords(error?.hint ?? "");
      fill(body, message && notice(phaseTone(phase), inFormWords(message)), hint && h("p", hint), log);
      if (FINISHED.includes(phase)) return;
    } catch (error) {
      const expired = [release.message && h("p", release.message), empty("The log has expired.")];
      return fill(body, error.status === 404 ? expired : failure(error));
    }
  }
}
