// Shows each claim's backups.

import { age, api, bytes, duration, fill, h, may, notice, now, section, status, table } from "../lib/ui.js";
import { targetSummary } from "./backup_target/summary.js";
import { muted, textColumn } from "./object_parts.js";
import { trashList } from "./trash.js";
import { ADMINISTRATOR, backupButtons, VOLUMES } from "./volume_actions.js";
import { protectionButton } from "./volume_protection.js";

const REFRESH_SECONDS = 30; // each request contacts every node
const NO_TARGET = "These volumes are not backed up until an administrator sets a backup target.";
/** @type {Record<string, [tone: string, word: string]>} */
const STATES = {
  Ok: ["ok", "Up to date"],
  Pending: ["busy", "Waiting for the first backup"],
  NoTarget: ["warn", "Not backed up"],
  OptedOut: ["idle", "Opted out"],
  Missing: ["warn", "Missing"],
  Old: ["warn", "Overdue"],
  FilesChanged: ["warn", "May be inconsistent"],
  TargetUnreachable: ["bad", "Target unreachable"],
  Failed: ["bad", "Failed"],
  VerificationFailed: ["bad", "Trial restore failed"],
};

const claimName = ({ namespace, claim }) => `${namespace}/${claim}`;
const detail = (text) => text && h("div", { class: "muted" }, text);

export const isManaged = (volume) => volume.phase === "Bound" && volume.backup.state in STATES;

function fileList({ count, examples }) {
  const rest = count > examples.length ? ` and ${count - examples.length} more` : "";
  return examples.map(({ path, reason }) => `${path} (${reason})`).join(", ") + rest;
}

const changedFiles = (changed) => changed?.count > 0 && `${fileList(changed)} changed during the live copy`;

function firstBackup(dueAt) {
  const seconds = (Date.parse(dueAt) - now()) / 1000;
  return seconds > 0 ? `It starts in about ${duration(seconds)}. "Back up" starts it now.` : "It is due now.";
}

/** @param {ApiObject} volume */
export const backupState = ({ backup }) => [
  status(...STATES[backup.state]),
  detail(backup.error),
  detail(backup.firstDueAt && firstBackup(backup.firstDueAt)),
  detail(changedFiles(backup.last?.changed)),
];

/**
 * Calls `draw({volumes, error})` periodically, and returns a function that refreshes immediately. It does not wait for
 * the first response, which an unresponsive node delays by seconds.
 * @param {Page} page
 */
export function pollVolumes(page, draw) {
  const refresh = async () =>
    draw(await api.get(VOLUMES, { signal: page.signal }).catch((error) => ({ volumes: [], error })));
  page.every(REFRESH_SECONDS, refresh);
  return refresh;
}

/**
 * Resolves to the Storage page's Backups and Trash sections. `onVolumes` receives each new list of volumes.
 * @param {Page} page
 */
export async function backupSections(page, onVolumes) {
  const inScope = ({ namespace }) => !page.namespace || namespace === page.namespace;
  const isAdministrator = await may(ADMINISTRATOR);
  const trash = isAdministrator ? trashList(page, inScope) : null;
  const refresh = () => Promise.all([refreshVolumes(), trash?.refresh()]);
  const [backups, advice] = [backupTable(refresh), h("div", { class: "stack" })];
  const box = h("div", { class: "stack" }, muted("Loading…"));
  const show = ({ volumes, error }) => {
    onVolumes(volumes);
    if (error) return fill(box, notice("warn", `The backups cannot be listed: ${error.message}`));
    const rows = volumes.filter((each) => isManaged(each) && inScope(each));
    backups.show(rows);
    const isUnprotected = !isAdministrator && rows.some((each) => each.backup.state === "NoTarget");
    fill(advice, isUnprotected && notice("warn", NO_TARGET));
    if (!box.contains(backups)) fill(box, advice, backups);
  };
  const refreshVolumes = pollVolumes(page, show);
  const target = isAdministrator && section("Backup target", targetSummary(page, refresh));
  return [target, section("Backups", box), trash && section("Trash", trash)];
}

export function lastBackup({ backup: { last } }) {
  if (!last) return muted("none");
  return [age(last.at), " ago", detail(`${last.isLiveCopy ? "live copy" : "snapshot"}, ${bytes(last.sizeBytes ?? 0)}`)];
}

function trialRestore({ backup: { last, verified } }) {
  if (!verified) return muted("none");
  const when = [age(verified.at), " ago"];
  if (verified.error) return ["failed ", when];
  if (last?.hasChangedDatabase && verified.lastBackup !== last.id) return muted("none yet");
  if (verified.corrupt?.count) return ["found damage ", when, detail(fileList(verified.corrupt))];
  const unchecked = verified.unchecked?.count > 0 && `not checked: ${fileList(verified.unchecked)}`;
  return ["passed ", when, detail(unchecked)];
}

const backupTable = (refresh) =>
  table({
    label: "Backups",
    key: (row) => row.volume,
    empty: "There are no volumes to back up.",
    columns: [
      textColumn("Claim", claimName),
      textColumn("Class", (row) => row.storageClass),
      { title: "State", cell: backupState },
      { title: "Last backup", cell: lastBackup, sort: ({ backup }) => backup.last?.at ?? "" },
      { title: "Trial restore", cell: trialRestore },
      {
        title: "",
        cell: (row) => h("div", { class: "row buttons" }, backupButtons(row, refresh), protectionButton(row, refresh)),
      },
    ],
  });
