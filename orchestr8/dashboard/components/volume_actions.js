// Backs up and restores a claim, with the same requests as `orchestr8 volume`.

import {
  ApiError,
  action,
  announce,
  api,
  bytes,
  command,
  dialog,
  failure,
  field,
  fieldError,
  fill,
  h,
  notice,
  quote,
} from "../lib/ui.js";
import { textInput } from "./inputs.js";
import { muted } from "./object_parts.js";

export const VOLUMES = "/orchestr8/v1/volumes";
export const ADMINISTRATOR = { verb: "*", group: "*", resource: "*" };
const DETACHED = "The restore continues. Follow or cancel it under Operations on the Storage page.";
export const TIME = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "long" });

/**
 * Runs a long operation on a claim (see master/operations/progress.py), and resolves to its result.
 * @param {ApiObject} target
 * @param {string} verb
 * @param {{body?: object, signal?: AbortSignal, report?: (text: string) => unknown}} options
 */
export const runOperation = ({ namespace, claim }, verb, options) =>
  followOperation(`${VOLUMES}/${encodeURIComponent(namespace)}/${encodeURIComponent(claim)}/${verb}`, options);

/**
 * @param {string} address
 * @param {{body?: object, signal?: AbortSignal, report?: (text: string) => unknown}} options
 */
export async function followOperation(address, { body, signal, report }) {
  const post = body && { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  for await (const line of api.lines(address, { ...post, signal })) {
    const message = JSON.parse(line);
    if (message.error) throw new ApiError(message.error.code, message.error.message, message.error);
    if ("result" in message) return message.result;
    if (Object.keys(message).length)
      report?.(message.step ?? `${bytes(message.bytes)}${message.total ? ` of ${bytes(message.total)}` : ""}`);
  }
  throw new Error("The master closed the connection before it finished. See Operations on the Storage page.");
}

/** Returns the backup buttons for an entry of the volume list. `refresh` is called after a change. */
export function backupButtons(volume, refresh) {
  if (volume.backup.state === "NoTarget") return null;
  const backUp = action("Back up", {
    need: ADMINISTRATOR,
    done: `Claim ${volume.claim} was backed up.`,
    async run() {
      const report = (text) => announce(`Backing up ${volume.claim}: ${text}`, "busy");
      report("starting");
      await runOperation(volume, "backups", { body: {}, report }).finally(refresh);
    },
  });
  const listBackups = async (signal) =>
    (await runOperation(volume, "backups", { signal })).toReversed().map((backup) => ({
      id: backup.id,
      at: backup.at,
      note: [
        bytes(backup.sizeBytes),
        backup.isEarlierVolume && "from an earlier volume",
        backup.corrupt?.count ? "has a corrupt database" : backup.changed?.count && "may be inconsistent",
      ]
        .filter(Boolean)
        .join(", "),
    }));
  const restore = () => askAndRestore(volume, listBackups).finally(refresh);
  return [backUp, action("Restore", { need: ADMINISTRATOR, run: restore })];
}

/** Offers to restore `target`, a {namespace, claim}. `listSources` resolves to [{id, at, note}]. */
export async function askAndRestore(target, listSources) {
  const { namespace, claim } = target;
  const closed = new AbortController();
  const { signal } = closed;
  const choice = h("select", { onchange: review });
  const typed = nameConfirmation(claim);
  const preview = h("div", { class: "stack", "aria-live": "polite" }, muted("Loading…"));
  const progress = h("div");
  let plan;

  async function review() {
    const source = choice.value;
    plan = null;
    fill(preview, muted("Checking what will change…"));
    const body = { source, dryRun: true };
    const answer = await runOperation(target, "restore", { body, signal }).catch((error) => error);
    if (source !== choice.value) return;
    if (answer instanceof Error) return fill(preview, failure(answer));
    plan = answer;
    const equivalent = `orchestr8 volume restore ${quote(claim)} -n ${quote(namespace)} --from ${quote(source)}`;
    fill(preview, consequences(claim, plan), plan.gap && notice("warn", plan.gap), command(equivalent));
  }

  async function run() {
    if (!plan) throw new Error("Choose a backup, and wait until it has been checked.");
    typed.check();
    const report = (text) =>
      fill(progress, notice("busy", `Restoring: ${text}. It continues if you close this dialog.`));
    choice.disabled = true;
    report("starting");
    try {
      await runOperation(target, "restore", { body: { source: plan.source, node: plan.node }, signal, report });
    } finally {
      choice.disabled = false;
      fill(progress);
      if (signal.aborted) announce(DETACHED, "warn");
    }
  }

  function offer(sources) {
    if (!sources.length) return fill(preview, notice("idle", `${claim} has no backups yet.`));
    fill(
      choice,
      sources.map(({ id, at, note }) => h("option", { value: id }, `${TIME.format(new Date(at))} (${note})`)),
    );
    return review();
  }

  listSources(signal).then(offer, (error) => fill(preview, failure(error)));
  const body = [field("Restore from", choice), preview, typed.field, progress];
  const isRestored = await dialog({
    title: `Restore ${namespace}/${claim}`,
    body,
    submit: "Replace data",
    danger: true,
    run,
  });
  closed.abort();
  if (isRestored) announce(`Claim ${claim} was restored.`);
}

/** Returns a `field` in which the user types `name` before data is lost. `check` throws unless they have. */
export function nameConfirmation(name) {
  const input = textInput({ name: "confirmation" });
  const check = () => {
    if (input.value.trim() !== name) throw fieldError(input.name, `Nothing was changed. Type "${name}" to confirm.`);
  };
  return { field: field(`Type "${name}" to confirm`, input), check };
}

function consequences(claim, { node, previousNode, pods, keepsData, keepsFilesIn }) {
  const sentences = [
    `All data in claim ${claim} will be replaced.`,
    previousNode && (keepsData ? "The current data will be moved to the trash." : "The current data will be lost."),
    keepsFilesIn && `The current data will be moved to ${keepsFilesIn}.`,
    previousNode && previousNode !== node && `The volume will move from node ${previousNode} to ${node}.`,
    pods.length > 0 && `These pods will restart: ${pods.join(", ")}.`,
  ];
  return notice(keepsData ? "warn" : "bad", sentences.filter(Boolean).join("\n"));
}
