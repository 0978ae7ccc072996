// Restores what a lost host held on the other nodes, with the same requests as `orchestr8 node restore`.

import { action, dialog, duration, failure, field, fill, h, may, notice, section } from "../lib/ui.js";
import { muted } from "./object_parts.js";
import { startAndFollow } from "./operation_stream.js";
import { operationList } from "./operations.js";
import { ADMINISTRATOR, followOperation, TIME } from "./volume_actions.js";

const ABOUT = "If this host is lost, its volumes and databases can be restored from their backups on the other nodes.";

const formatTime = (time) => TIME.format(new Date(time));

/**
 * Resolves to a section that offers the restore while the node is silent or removed, and lists its restores.
 * @param {Page} page
 */
export async function nodeRestore(page, name) {
  if (!(await may(ADMINISTRATOR))) return null;
  const button = action("Restore on other nodes", { need: ADMINISTRATOR, danger: true, run: () => review(name) });
  const offer = h("div", { class: "stack" }, h("p", ABOUT), button);
  const restores = h("div");
  const box = section("Lost host", offer, restores);
  const update = () => {
    box.hidden = offer.hidden && restores.hidden;
  };
  restores.hidden = true;
  /** @param {ApiObject} operation */
  const matches = ({ spec }) => {
    const isOwn = spec.type === "NodeRestore" && spec.target === `node/${name}`;
    restores.hidden &&= !isOwn;
    update();
    return isOwn;
  };
  const onNode = (node) => {
    offer.hidden = Boolean(node) && node.status?.conditions?.find(({ type }) => type === "Ready")?.status !== "Unknown";
    update();
  };
  const [list] = await Promise.all([
    operationList({ ...page, namespace: "kube-system" }, { matches, empty: "No restore has run recently." }),
    page.liveObject("Node", "", name, onNode),
  ]);
  fill(restores, list);
  return box;
}

async function review(name) {
  const address = `/orchestr8/v1/node-restores/${encodeURIComponent(name)}`;
  const closed = new AbortController();
  const { signal } = closed;
  const sameInstant = h("input", { type: "checkbox", onchange: readPlan });
  const preview = h("div", { class: "stack", "aria-live": "polite" });
  const progress = h("div", { role: "status" });
  /** @type {object | null} The parameters of the plan that is shown. */
  let planned = null;

  async function readPlan() {
    const body = { sameInstant: sameInstant.checked };
    planned = null;
    fill(preview, muted("Checking what will be restored…"));
    const plan = await followOperation(`${address}?dryRun=All`, { body, signal }).catch((error) => error);
    if (body.sameInstant !== sameInstant.checked) return;
    const advice = plan?.body?.details?.causes?.[0]?.message; // the error's own message names commands
    if (plan instanceof Error) return fill(preview, advice ? notice("warn", advice) : failure(plan));
    planned = body;
    fill(preview, plan ? planView(plan) : notice("busy", `${name} is already being restored.`));
  }

  async function run() {
    if (!planned) throw new Error("Nothing was changed, because there is no plan to confirm.");
    const report = (text) => fill(progress, notice("busy", `Restoring: ${text}. It continues if you close this.`));
    report("starting");
    const { error } = await startAndFollow(address, planned, {
      signal,
      onProgress: ({ step }) => step && report(step),
      onReconnect: () => report("reconnecting"),
    }).finally(() => fill(progress));
    if (error) throw new Error(error.message);
  }

  readPlan();
  const isOff = h("input", { type: "checkbox", required: true });
  const body = [
    preview,
    field("Restore each application's database and files to one instant", sameInstant),
    field(`I have made sure that ${name} is off`, isOff, "All its pods are replaced, and must not run twice."),
    progress,
  ];
  await dialog({ title: `Restore ${name}`, body, submit: "Restore", danger: true, wide: true, run });
  closed.abort();
}

/** @param {ApiObject} plan */
function planView({ node, lostAt, applications, workloads, images, lost }) {
  const claimLine = (claim) => notice(claim.obstacle ? "bad" : "warn", `Claim ${claim.name} ${fateOf(claim, lostAt)}`);
  return [
    h("p", `${node} ${lostAt ? `has been unreachable since ${formatTime(lostAt)}` : "has left the cluster"}.`),
    applications.map(({ title, namespace, claims, agreement }) => [
      h("strong", `${title} in ${namespace}`),
      claims.map(claimLine),
      agreement && h("p", agreement),
    ]),
    images.map((image) => h("p", `Image ${image} is restored from the backup target.`)),
    lost.map((each) => notice("bad", `Not restored: ${each}`)),
    !applications.length && h("p", "No claim needs a restore."),
    workloads.length > 0 && h("p", `These workloads continue on the other nodes: ${workloads.join(", ")}.`),
  ];
}

/** @param {ApiObject} claim */
function fateOf({ obstacle, span, isReachable, parameters }, lostAt) {
  if (obstacle) return `is not restored: ${obstacle}`;
  if (isReachable) return `returns to ${formatTime(span.until)} on its own node. Its later writes go to the trash.`;
  const loss = lostAt && `up to ${duration((Date.parse(lostAt) - Date.parse(span.until)) / 1000)} of writes`;
  return `is restored on ${parameters.node} as of ${formatTime(span.until)}, and loses ${loss || "its later writes"}.`;
}
