// Shows what volumes take of the nodes' disks, with their snapshots and their entries in the trash.

import { bytes, h, may } from "../lib/ui.js";
import { muted } from "./object_parts.js";

const sum = (volumes, field) => volumes.reduce((total, each) => total + (each[field] ?? 0), 0);

export const diskBytes = (volumes) => sum(volumes, "allocatedBytes") + sum(volumes, "trashBytes");

/** Returns the total and its parts. `volumes` are rows of the volume list, or null if they are not known. */
export function diskUse(volumes) {
  if (!volumes || volumes.some((each) => !Number.isFinite(each.allocatedBytes))) return muted("unknown");
  if (!volumes.length) return muted("none");
  const parts = Object.entries({ files: "usedBytes", snapshots: "snapshotBytes", trash: "trashBytes" })
    .filter(([, field]) => sum(volumes, field) > 0)
    .map(([name, field]) => `${name} ${bytes(sum(volumes, field))}`);
  return [bytes(diskBytes(volumes)), h("div", { class: "muted" }, parts.join(", "))];
}

/**
 * Returns a function that gives the volumes of an application and its databases, or null until they are known.
 * Listing the volumes contacts every node, so it starts with the first application that has a claim.
 * @param {Page} page
 * @param {string} namespace
 * @param {() => void} redraw
 */
export function followVolumes(page, namespace, redraw) {
  /** @type {ApiObject[] | null} */
  let volumes = null;
  let hasStarted = false;
  async function start() {
    hasStarted = true;
    // The start page must not wait for these modules.
    const [{ VOLUMES }, { pollVolumes }] = await Promise.all([
      import("./volume_actions.js"),
      import("./volume_backups.js"),
    ]);
    const mayListClaims = await may({ verb: "list", kind: "PersistentVolumeClaim", namespace });
    if (!mayListClaims && !(await may({ verb: "get", path: VOLUMES }))) return;
    pollVolumes(page, (answer) => {
      volumes = answer.error ? null : answer.volumes.filter((each) => each.phase !== "Released");
      redraw();
    });
  }
  return ({ metadata, status: { claims = [], databases = [] } = {} }) => {
    if (!claims.length) return [];
    if (!hasStarted) start();
    const isOwn = (each) => claims.includes(each.claim) || databases.includes(each.database);
    return volumes?.filter((each) => each.namespace === metadata.namespace && isOwn(each)) ?? null;
  };
}
