// Starts and ends the replication of a claim, with the same requests as `orchestr8 volume protect` and `unprotect`.

import { action, command, dialog, fill, h, notice, quote } from "../lib/ui.js";
import { ADMINISTRATOR, runOperation } from "./volume_actions.js";

const DETACHED = "It continues if you close this dialog. Follow or cancel it under Operations on the Storage page.";
const OPERATIONS = {
  protect: {
    label: "Protect",
    done: "is getting a second copy",
    body: { wait: false }, // the page shows the progress of the copy
    describe: ({ node, secondary, converts }) => [
      `The data on node ${node} will get a second copy on node ${secondary}. Every write will then wait for both nodes.`,
      converts && "The data will first be copied into a file system of the claim's size, while its pods are stopped.",
    ],
  },
  unprotect: {
    label: "Unprotect",
    done: "is no longer replicated",
    body: {},
    describe: ({ node, secondary, storageClass }) => [
      `Only the copy on node ${node} will remain, so the data will not survive the loss of that node.`,
      secondary && `The copy on node ${secondary} will be moved to the trash.`,
      storageClass && `The class of the claim will change to ${storageClass}.`,
    ],
  },
};

/** Returns Protect or Unprotect for an entry of the volume list, or null if the volume is not on a node's disk. */
export function protectionButton(volume, refresh) {
  if (!volume.node || volume.replication?.state === "Removing") return null;
  const verb = volume.replication ? "unprotect" : "protect";
  const run = async () => {
    const isDone = await askAndRun(volume, verb);
    refresh();
    return isDone;
  };
  const { label, done } = OPERATIONS[verb];
  return action(label, { need: ADMINISTRATOR, run, done: `Claim ${volume.claim} ${done}.` });
}

async function askAndRun(volume, verb) {
  const { label, body, describe } = OPERATIONS[verb];
  const title = `${label} ${volume.namespace}/${volume.claim}`;
  const plan = await runOperation(volume, verb, { body: { dryRun: true } }).catch((error) => error);
  if (plan instanceof Error) return dialog({ title, body: notice("warn", `Nothing was changed: ${plan.message}`) });
  const closed = new AbortController();
  const progress = h("div");
  const advice = plan.converts ? DETACHED : "Keep this dialog open.";
  const report = (text) => fill(progress, notice("busy", `In progress: ${text}. ${advice}`));
  async function run() {
    report("starting");
    try {
      await runOperation(volume, verb, { body, signal: closed.signal, report });
    } finally {
      fill(progress);
    }
  }
  const danger = verb === "unprotect";
  const sentences = [...describe(plan), plan.pods?.length && `These pods will restart: ${plan.pods.join(", ")}.`];
  const content = [
    notice(danger ? "warn" : "idle", sentences.filter(Boolean).join("\n")),
    ...(plan.warnings ?? []).map((text) => notice("warn", `Warning: ${text}`)),
    command(`orchestr8 volume ${verb} ${quote(volume.claim)} -n ${quote(volume.namespace)}`),
    progress,
  ];
  const isDone = await dialog({ title, body: content, submit: label, danger, run });
  closed.abort();
  return isDone;
}
