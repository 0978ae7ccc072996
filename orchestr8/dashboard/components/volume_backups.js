// The Storage page's sections about each claim's backups and about the nodes' trash.

import { age, api, bytes, command, duration, fill, h, may, notice, quote, section, status, table } from "../lib/ui.js";
import { muted, textColumn } from "./object_parts.js";

const TRASH = "/orchestr8/v1/trash";
const EVERYTHING = { verb: "*", group: "*", resource: "*" }; // only administrators may list the trash
/** @type {Record<string, [tone: string, word: string]>} */
const STATES = {
  Ok: ["ok", "Up to date"],
  Pending: ["busy", "Waiting for the first backup"],
  NoTarget: ["warn", "Not backed up"],
  OptedOut: ["idle", "Opted out"],
  Missing: ["warn", "Missing"],
  Old: ["warn", "Overdue"],
  Failed: ["bad", "Failed"],
  VerificationFailed: ["bad", "Trial restore failed"],
};

const claimName = ({ namespace, claim }) => `${namespace}/${claim}`;
const restoreCommand = (row, source) =>
  command(`orchestr8 volume restore ${quote(row.claim)} -n ${quote(row.namespace)} --from ${quote(source)}`);
const detail = (text) => text && h("div", { class: "muted" }, text);

/**
 * Returns the `sections`, and `show(answer)`, which renders a response of the volume list or its `error`.
 * @param {Page} page
 */
export async function backupSections(page, seconds) {
  const inScope = ({ namespace }) => !page.namespace || namespace === page.namespace;
  const [backups, advice] = [backupTable(), h("div", { class: "stack" })];
  const box = h("div", { class: "stack" }, muted("Loading…"));
  const show = ({ volumes, error }) => {
    if (error) return fill(box, notice("warn", `The backups cannot be listed: ${error.message}`));
    if (volumes.length && !volumes.some((each) => each.backup))
      return fill(box, notice("warn", "The leader is too old to back up volumes: run orchestr8 upgrade."));
    const rows = volumes.filter((each) => each.phase === "Bound" && each.backup?.state in STATES && inScope(each));
    backups.show(rows);
    fill(advice, rows.some((each) => each.backup.state === "NoTarget") && noTarget());
    if (!box.contains(backups)) fill(box, advice, backups);
  };
  const trash = (await may(EVERYTHING)) && section("Trash", trashList(page, seconds, inScope));
  return { show, sections: [section("Backups", box), trash] };
}

const noTarget = () => [
  notice("warn", "These volumes are not backed up, because the cluster has no backup target. To set one:"),
  command("orchestr8 backup target set 's3://BUCKET/PREFIX?endpoint=URL' --secret SECRET"),
];

function lastBackup({ backup: { last } }) {
  if (!last) return muted("none");
  return [age(last.at), " ago", detail(`${last.isLiveCopy ? "live copy" : "snapshot"}, ${bytes(last.sizeBytes ?? 0)}`)];
}

const trialRestore = ({ backup: { verified } }) =>
  verified ? [verified.error ? "failed " : "passed ", age(verified.at), " ago"] : muted("none");

const backupTable = () =>
  table({
    label: "Backups",
    key: (row) => row.volume,
    empty: "There are no volumes to back up.",
    columns: [
      textColumn("Claim", claimName),
      textColumn("Class", (row) => row.storageClass),
      { title: "State", cell: ({ backup }) => [status(...STATES[backup.state]), detail(backup.error)] },
      { title: "Last backup", cell: lastBackup, sort: ({ backup }) => backup.last?.at ?? "" },
      { title: "Trial restore", cell: trialRestore },
      { title: "Restore", cell: (row) => row.backup.last && restoreCommand(row, "latest") },
    ],
  });

function trashList(page, seconds, inScope) {
  const notices = h("div", { class: "stack" }, muted("Loading…"));
  const list = table({
    label: "Trash",
    key: ({ node, entry }) => `${node}/${entry.id}`,
    empty: "No deleted or replaced data was found.",
    columns: [
      textColumn("Claim", ({ entry: { origin } }) => (origin.claim ? claimName(origin) : origin.volume)),
      textColumn("Node", (item) => item.node),
      { title: "Reason", cell: ({ entry }) => [`${entry.origin.reason} `, age(entry.trashedAt), " ago"] },
      textColumn("Size", (item) => bytes(item.sizeBytes)),
      textColumn("Kept for", (item) => (item.isPinned ? "its snapshots" : duration(item.remainingSeconds))),
      { title: "Restore", cell: ({ entry }) => entry.origin.claim && undoCommand(entry) },
    ],
  });
  // Not awaited, because an unresponsive node delays the response.
  page.every(seconds, async () => {
    try {
      const { items, problems } = await api.get(TRASH, { signal: page.signal });
      list.show(items.filter(({ entry }) => inScope(entry.origin)));
      const unlisted = ([node, reason]) => notice("warn", `The trash of node ${node} is not listed: ${reason}`);
      fill(notices, Object.entries(problems).map(unlisted), list);
    } catch (error) {
      fill(notices, notice("warn", `The trash cannot be listed: ${error.message}`));
    }
  });
  return notices;
}

const undoCommand = ({ id, origin }) =>
  origin.reason === "deleted"
    ? command(`orchestr8 revert pvc/${quote(origin.claim)} -n ${quote(origin.namespace)}`)
    : restoreCommand(origin, id);
