// Lists the nodes' trash, and restores and purges its entries.

import { action, age, api, bytes, dialog, duration, fill, h, notice, path, table } from "../lib/ui.js";
import { muted, textColumn } from "./object_parts.js";
import { historyPath, revert } from "./timeline.js";
import { ADMINISTRATOR, askAndRestore, nameConfirmation, TIME } from "./volume_actions.js";

const TRASH = "/orchestr8/v1/trash";
const REFRESH_SECONDS = 30; // each request contacts every node

const ownerOf = ({ namespace, claim, volume }) => (claim ? `${namespace}/${claim}` : volume);
const exportAddress = ({ server, path }) => `${server.includes(":") ? `[${server}]` : server}:${path}`;

/** Returns the list of the entries whose origin is `inScope`, with a function `refresh`. */
export function trashList(page, inScope) {
  const box = h("div", { class: "stack" }, muted("Loading…"));
  const buttons = (item) => [
    item.entry.origin.claim && action("Restore", { need: ADMINISTRATOR, run: () => restore(item, refresh) }),
    action("Purge", { need: ADMINISTRATOR, danger: true, run: () => purge(item, refresh), done: "Purged." }),
  ];
  const list = table({
    label: "Trash",
    key: ({ node, entry }) => `${node}/${entry.id}`,
    empty: "No deleted or replaced data was found.",
    columns: [
      textColumn("Claim", ({ entry }) => ownerOf(entry.origin)),
      textColumn("Node", (item) => (item.export ? `NFS server ${item.export.server}` : item.node)),
      { title: "Reason", cell: ({ entry }) => [`${entry.origin.reason} `, age(entry.trashedAt), " ago"] },
      textColumn("Size", (item) => bytes(item.sizeBytes)),
      textColumn("Kept for", (item) => (item.isPinned ? "its snapshots" : duration(item.remainingSeconds))),
      { title: "", cell: (item) => h("div", { class: "row buttons" }, buttons(item)) },
    ],
  });
  async function refresh() {
    try {
      const { items, problems } = await api.get(TRASH, { signal: page.signal });
      list.show(items.filter(({ entry }) => inScope(entry.origin)));
      const unlisted = ([place, reason]) =>
        notice("warn", `The trash of ${place.includes("/") ? place : `node ${place}`} is not listed: ${reason}`);
      fill(box, Object.entries(problems).map(unlisted), list);
    } catch (error) {
      fill(box, notice("warn", `The trash cannot be listed: ${error.message}`));
    }
  }
  page.every(REFRESH_SECONDS, refresh); // not awaited, because an unresponsive node delays the response
  return Object.assign(box, { refresh });
}

/** A claim that exists gets the entry's data in place of its own. A deleted claim returns from the history. */
async function restore({ entry: { id, origin, trashedAt } }, refresh) {
  const { namespace, claim: name } = origin;
  const query = new URLSearchParams({ fieldSelector: `metadata.name=${name}` });
  const { items } = await api.latest(`${path("PersistentVolumeClaim", namespace)}?${query}`);
  if (items.length)
    return askAndRestore(origin, async () => [{ id, at: trashedAt, note: "in the trash" }]).finally(refresh);
  if (origin.reason !== "deleted")
    throw new Error(`This is earlier data of ${name}, which is deleted. Restore its entry "deleted" first.`);
  await revert(await findDeletion(origin), refresh);
}

/** The name may have belonged to several claims, so the volume decides which deletion is undone. */
async function findDeletion({ namespace, claim: name, volume }) {
  const subject = { resource: "persistentvolumeclaims", namespace, name };
  const { entries } = await api.latest(historyPath("timeline", subject, { only: "deletions" }));
  for (const entry of entries.filter(({ canRevert }) => canRevert)) {
    const { before } = await api.get(historyPath("diff", entry, { revision: entry.revision }));
    if (before.includes(`volumeName: ${volume}\n`)) return entry;
  }
  throw new Error(`The history no longer has ${name}. Create a claim of that name, and try again.`);
}

function purge({ node, entry, export: nfs, isPinned, sizeBytes }, refresh) {
  const { origin } = entry;
  const typed = nameConfirmation(origin.claim || origin.volume);
  const backup = origin.lastBackupAt
    ? `Its last backup is from ${TIME.format(new Date(origin.lastBackupAt))}${origin.backupDoubt ?? ""}.`
    : "It has no backup.";
  const what = `the ${origin.reason} data of ${ownerOf(origin)} (${bytes(sizeBytes)})`;
  const body = [
    notice("bad", `This permanently erases ${what}${isPinned ? ", with its snapshots" : ""}.\n${backup}`),
    typed.field,
  ];
  const run = async () => {
    typed.check();
    const query = nfs ? `?${new URLSearchParams({ export: exportAddress(nfs) })}` : "";
    await api.delete(`${TRASH}/${encodeURIComponent(node)}/${encodeURIComponent(entry.id)}${query}`);
    await refresh();
  };
  return dialog({ title: `Purge ${ownerOf(origin)}`, body, submit: "Purge", danger: true, run });
}
