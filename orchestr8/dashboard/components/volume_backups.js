// Shows each claim's backups and the nodes' trash.

import { age, api, bytes, command, duration, fill, h, may, notice, quote, section, status, table } from "../lib/ui.js";
import { muted, textColumn } from "./object_parts.js";
import { ADMINISTRATOR, backupButtons, restoreButton, VOLUMES } from "./volume_actions.js";
import { protectionButton } from "./volume_protection.js";

const TRASH = "/orchestr8/v1/trash";
const REFRESH_SECONDS = 30; // each request contacts every node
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

/** @param {ApiObject} volume */
export const backupState = ({ backup }) => [
  status(...STATES[backup.state]),
  detail(backup.error),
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
  const trash = (await may(ADMINISTRATOR)) ? trashList(page, inScope) : null;
  const refresh = () => Promise.all([refreshVolumes(), trash?.refresh()]);
  const [backups, advice] = [backupTable(refresh), h("div", { class: "stack" })];
  const box = h("div", { class: "stack" }, muted("Loading…"));
  const show = ({ volumes, error }) => {
    onVolumes(volumes);
    if (error) return fill(box, notice("warn", `The backups cannot be listed: ${error.message}`));
    const rows = volumes.filter((each) => isManaged(each) && inScope(each));
    backups.show(rows);
    fill(advice, rows.some((each) => each.backup.state === "NoTarget") && noTarget());
    if (!box.contains(backups)) fill(box, advice, backups);
  };
  const refreshVolumes = pollVolumes(page, show);
  return [section("Backups", box), trash && section("Trash", trash)];
}

const noTarget = () => [
  notice("warn", "These volumes are not backed up, because the cluster has no backup target. To set one:"),
  command("orchestr8 backup target set 's3://BUCKET/PREFIX?endpoint=URL' --secret SECRET"),
];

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

function trashList(page, inScope) {
  const notices = h("div", { class: "stack" }, muted("Loading…"));
  const list = table({
    label: "Trash",
    key: ({ node, entry }) => `${node}/${entry.id}`,
    empty: "No deleted or replaced data was found.",
    columns: [
      textColumn("Claim", ({ entry: { origin } }) => (origin.claim ? claimName(origin) : origin.volume)),
      textColumn("Node", (item) => (item.export ? `NFS server ${item.export.server}` : item.node)),
      { title: "Reason", cell: ({ entry }) => [`${entry.origin.reason} `, age(entry.trashedAt), " ago"] },
      textColumn("Size", (item) => bytes(item.sizeBytes)),
      textColumn("Kept for", (item) => (item.isPinned ? "its snapshots" : duration(item.remainingSeconds))),
      { title: "Restore", cell: ({ entry }) => entry.origin.claim && undoControl(entry, refresh) },
    ],
  });
  async function refresh() {
    try {
      const { items, problems } = await api.get(TRASH, { signal: page.signal });
      list.show(items.filter(({ entry }) => inScope(entry.origin)));
      const unlisted = ([place, reason]) =>
        notice("warn", `The trash of ${place.includes("/") ? place : `node ${place}`} is not listed: ${reason}`);
      fill(notices, Object.entries(problems).map(unlisted), list);
    } catch (error) {
      fill(notices, notice("warn", `The trash cannot be listed: ${error.message}`));
    }
  }
  page.every(REFRESH_SECONDS, refresh); // not awaited, because an unresponsive node delays the response
  return Object.assign(notices, { refresh });
}

const undoControl = ({ id, origin, trashedAt }, refresh) =>
  origin.reason === "deleted"
    ? command(`orchestr8 revert pvc/${quote(origin.claim)} -n ${quote(origin.namespace)}`)
    : restoreButton(origin, async () => [{ id, at: trashedAt, note: "in the trash" }], refresh);
