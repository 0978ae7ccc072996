// Lists what a cluster still needs before it can be trusted. Each user sees only the items that they can complete.

import { action, api, fill, h, href, may, status } from "../lib/ui.js";
import { acmeButton, EDIT_SETTINGS, readAcme } from "./acme.js";
import { setUpBackupsButton, TARGET } from "./backup_target/form.js";
import { saveRecoveryKey } from "./backup_target/recovery_key.js";
import { targetFault } from "./backup_target/summary.js";
import { ADMINISTRATOR } from "./volume_actions.js";

const TITLE = "Before you rely on this cluster";
const REFRESH_SECONDS = 15;
const CLUSTER_NAMESPACE = "kube-system"; // its channels receive the alerts of the whole cluster
const secrets = (verb) => ({ verb, kind: "Secret", namespace: CLUSTER_NAMESPACE });

/** Each `read(refresh)` resolves to the missing items, as {name, reason, button}. */
const CHECKS = [
  { need: ADMINISTRATOR, read: missingBackups },
  { need: [EDIT_SETTINGS, { ...EDIT_SETTINGS, verb: "get" }], read: missingCertificates },
  { need: [secrets("list"), secrets("create")], read: missingAlerts },
];

/**
 * Keeps `box` filled with the list, or empty once nothing is missing.
 * @param {Page} page
 */
export async function showChecklist(page, box) {
  const allowed = await Promise.all(CHECKS.map(({ need }) => may(need)));
  const checks = CHECKS.filter((_, index) => allowed[index]);
  /** @type {unknown[][]} */
  const items = checks.map(() => []);
  async function refresh() {
    // A check that fails keeps its last result. The header already reports a master that does not answer.
    await Promise.allSettled(
      checks.map(async ({ read }, index) => {
        items[index] = (await read(refresh)).map(itemLine);
      }),
    );
    const lines = items.flat();
    const list = h("ul", { class: "steps" }, lines);
    fill(box, lines.length > 0 && h("section", { class: "card", "aria-label": TITLE }, h("h2", TITLE), list));
  }
  if (checks.length && !page.signal.aborted) await page.every(REFRESH_SECONDS, refresh);
}

/** @param {ApiObject} item */
const itemLine = ({ name, reason, button }) =>
  h("li", { class: "row spread" }, h("div", status("warn", name), h("div", { class: "muted" }, reason)), button);

/** @returns {Promise<ApiObject[]>} */
async function missingBackups(refresh) {
  const described = await api.get(TARGET);
  const { target, isRecoveryKeySaved } = described;
  const fault = targetFault(described);
  const run = () => saveRecoveryKey(target?.address).then(refresh);
  return [
    fault && {
      name: "Backups",
      reason: fault,
      button: setUpBackupsButton(refresh, target ? "Change the target" : undefined),
    },
    !isRecoveryKeySaved && {
      name: "Recovery key",
      reason: "No backup can be read without it, and no copy outside the cluster has been confirmed.",
      button: action("Save the recovery key", { run }),
    },
  ].flatMap((each) => each || []);
}

async function missingCertificates(refresh) {
  if ((await readAcme()).directory) return [];
  return [
    {
      name: "Certificates",
      reason: "Sites get no certificate that browsers trust.",
      button: acmeButton(undefined, refresh),
    },
  ];
}

async function missingAlerts() {
  const { channels } = await api.get(`/orchestr8/v1/notifications?namespace=${CLUSTER_NAMESPACE}&resourceVersion=0`);
  if (channels.some(({ state }) => ["Working", "Idle"].includes(state))) return [];
  const reason = channels.length ? "No channel of the cluster works." : "No channel reports failures.";
  const address = href("notifications", { cluster: true });
  return [{ name: "Alerts", reason, button: h("a", { class: "button", href: address }, "Set up alerts") }];
}
