// Shows a workload's volumes, with the size, copies and backups of each claim.

import { bytes, h, may, objectLink, path, status, table } from "../lib/ui.js";
import { setUpBackupsButton } from "./backup_target/form.js";
import { lines, muted } from "./object_parts.js";
import { backupButtons, VOLUMES } from "./volume_actions.js";
import { backupState, isManaged, lastBackup, pollVolumes } from "./volume_backups.js";
import { replicationOf, replicationView } from "./volume_copies.js";
import { protectionButton } from "./volume_protection.js";
import { allContainers, templateOf } from "./workload_state.js";

/**
 * Resolves to a table whose `showWorkloads(workloads)` renders their volumes.
 * @param {Page} page
 * @param {string} namespace
 * @param {(row: ApiObject) => unknown} [isShown]
 */
export async function volumesView(page, namespace, isShown = () => true) {
  let workloads = [];
  /** @type {ApiObject[] | null} Null if the user may not list them. */
  let claims = null;
  let volumes = [];
  /** @type {ApiObject[]} Watched, because the list of volumes is too slow to follow a failover. */
  let persistentVolumes = [];
  let refresh;
  const mayList = await may({ verb: "get", path: VOLUMES });
  let unknown = mayList ? "Loading…" : "requires cluster-wide access";

  function sizeCell(row) {
    if (!row.claimName || !claims) return null;
    if (!row.claim) return status("bad", "Claim not found");
    const size = row.claim.status?.capacity?.storage;
    if (!size) return status("busy", "Pending");
    return Number.isFinite(row.volume?.usedBytes) ? `${bytes(row.volume.usedBytes)} of ${size}` : size;
  }
  const backupCell = ({ claimName, volume }) => (volume ? backupState(volume) : claimName && muted(unknown || "none"));
  const buttons = (volume) =>
    h(
      "div",
      { class: "row buttons" },
      backupButtons(volume, refresh) ?? setUpBackupsButton(refresh),
      protectionButton(volume, refresh),
    );
  const list = table({
    label: "Volumes",
    filter: false,
    key: keyOf,
    columns: [
      { title: "Mounted at", cell: (row) => lines(row.paths.map((each) => h("code", each))) },
      {
        title: "Source",
        cell: (row) => [sourceOf(namespace, row), row.replication && replicationView(row.replication)],
      },
      { title: "Size", cell: sizeCell },
      { title: "Backups", cell: backupCell },
      { title: "Last backup", cell: ({ volume }) => volume && lastBackup(volume) },
      { title: "", cell: ({ volume }) => volume && buttons(volume) },
    ],
  });

  function draw() {
    const mounted = workloads.flatMap((each) => volumesOf(each, claims ?? [])).filter(isShown);
    const rows = [...Map.groupBy(mounted, keyOf).values()].map((uses) => {
      const row = { ...uses[0], paths: [...new Set(uses.flatMap(({ paths }) => paths))] };
      const claim = claims?.find(({ metadata }) => metadata.name === row.claimName);
      const volume = volumes.find((each) => each.claim === row.claimName);
      const watched = persistentVolumes.find(({ metadata }) => metadata.name === claim?.spec.volumeName);
      const newest = watched ? replicationOf(watched) : volume?.replication;
      const replication = newest && { ...newest, warnings: volume?.replication?.warnings };
      return { ...row, claim, replication, volume: volume && { ...volume, replication } };
    });
    // Listing the volumes contacts every node, so it is done only for workloads with claims.
    if (mayList && !refresh && rows.some((row) => row.claimName)) {
      refresh = pollVolumes(page, onVolumes);
      // If the watch fails, the polled list still provides the state.
      page.live(path("PersistentVolume"), onPersistentVolumes, { optional: true }).catch(() => {});
    }
    list.hidden = !rows.length;
    list.show(rows);
  }
  function onVolumes(answer) {
    volumes = answer.volumes.filter((each) => each.namespace === namespace && isManaged(each));
    unknown = answer.error ? `unknown: ${answer.error.message}` : "";
    draw();
  }
  function onPersistentVolumes(items) {
    persistentVolumes = items;
    draw();
  }
  function onClaims(items, error) {
    claims = error ? null : items;
    draw();
  }
  await page.live(path("PersistentVolumeClaim", namespace), onClaims, { optional: true });
  const showWorkloads = (newest) => {
    workloads = newest;
    draw();
  };
  return Object.assign(list, { showWorkloads });
}

const keyOf = ({ claimName, name }) => (claimName ? `claim ${claimName}` : name);

/** Returns the volumes of the pod template, and the claims that a StatefulSet has created for its replicas. */
function volumesOf(workload, claims) {
  const template = templateOf(workload);
  const mounts = allContainers(template).flatMap((container) => container.volumeMounts ?? []);
  const perReplica = (workload.spec.volumeClaimTemplates ?? []).flatMap(({ metadata: { name } }) =>
    claims
      .filter(({ metadata }) => metadata.name.match(/^(.*)-\d+$/)?.[1] === `${name}-${workload.metadata.name}`)
      .map(({ metadata }) => ({ name, persistentVolumeClaim: { claimName: metadata.name } })),
  );
  return [...perReplica, ...(template.spec.volumes ?? [])].map(({ name, ...source }) => ({
    name,
    source,
    claimName: source.persistentVolumeClaim?.claimName,
    paths: mounts.filter((each) => each.name === name).map((each) => each.mountPath),
  }));
}

/**
 * @param {string} namespace
 * @param {ApiObject} row
 */
function sourceOf(namespace, { claimName, source }) {
  if (claimName) return ["Claim ", objectLink("PersistentVolumeClaim", namespace, claimName)];
  if (source.configMap) return ["ConfigMap ", objectLink("ConfigMap", namespace, source.configMap.name)];
  if (source.secret) return ["Secret ", objectLink("Secret", namespace, source.secret.secretName)];
  if (source.hostPath) return `Host path ${source.hostPath.path}`;
  return source.emptyDir || source.ephemeral ? "Temporary, deleted with the pod" : Object.keys(source)[0];
}
