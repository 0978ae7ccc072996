// The Storage page: claims, volumes and storage classes, with data locations, copies, users, backups and the trash.

import { diskBytes, diskUse } from "../components/disk_use.js";
import {
  ageColumn,
  editButton,
  keyOf,
  lines,
  listOrReason,
  muted,
  nameColumns,
  problemsOf,
  scopeOption,
  stateColumn,
  textColumn,
} from "../components/object_parts.js";
import { operationList } from "../components/operations.js";
import { VOLUMES } from "../components/volume_actions.js";
import { backupSections } from "../components/volume_backups.js";
import { replicationOf, replicationView } from "../components/volume_copies.js";
import { bytes, h, may, objectLink, path, section, status, table } from "../lib/ui.js";

const PROVISIONED_BY = "pv.kubernetes.io/provisioned-by";
const SELECTED_NODE = "volume.kubernetes.io/selected-node";
const DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class";
const TONES = { Bound: "ok", Available: "idle", Pending: "busy", Terminating: "busy", Released: "warn" };

function phaseState(object) {
  const word = object.metadata.deletionTimestamp ? "Terminating" : (object.status?.phase ?? "Pending");
  return { tone: TONES[word] ?? "bad", word };
}

const plainName = (object) => object.metadata.name;

/** @param {Page} page */
export default async function (page) {
  const { namespace } = page;
  page.title("Storage");
  page.command(`orchestr8 get persistentvolumeclaims ${scopeOption(namespace)}`);
  const known = { claims: [], pods: null, events: [], volumes: [], usage: new Map() };
  const claims = claimTable(namespace);
  const redraw = () => claims.show(claimRows(known));
  const keep = (name) => (items, error) => {
    known[name] = error && name === "pods" ? null : items;
    redraw();
    return items;
  };
  const claimEventsPath = `${path("Event", namespace)}?fieldSelector=involvedObject.kind%3DPersistentVolumeClaim`;
  const inScope = (volume) => !namespace || [undefined, namespace].includes(volume.spec.claimRef?.namespace);
  const [problems, volumes, classes, operations] = await Promise.all([
    problemsOf(
      page,
      (subject) => subject.kind === "persistentvolumeclaim" && [subject.namespace, ""].includes(namespace),
    ),
    listOrReason(page, path("PersistentVolume"), volumeTable(), (items) => keep("volumes")(items).filter(inScope)),
    listOrReason(page, path("StorageClass"), classTable()),
    operationList(page),
    page.live(path("PersistentVolumeClaim", namespace), keep("claims")),
    page.live(path("Pod", namespace), keep("pods"), { optional: true }),
    page.live(claimEventsPath, keep("events"), { optional: true }),
  ]);
  const keepUsage = (all) => keep("usage")(new Map(all.map((each) => [each.volume, each])));
  const backups = (await may({ verb: "get", path: VOLUMES })) && (await backupSections(page, keepUsage));
  return [
    problems,
    section("Claims", claims),
    backups,
    section("Operations", operations),
    section("Volumes", volumes),
    section("Storage classes", classes),
  ];
}

/** Returns the keys of the claims that a pod uses, including those of its ephemeral volumes. */
const claimsOf = ({ metadata, spec }) =>
  (spec.volumes ?? [])
    .map((each) => (each.ephemeral ? `${metadata.name}-${each.name}` : each.persistentVolumeClaim?.claimName))
    .filter(Boolean)
    .map((name) => `${metadata.namespace}/${name}`);

function claimRows({ claims, pods, events, volumes, usage }) {
  const active = (pods ?? []).filter((pod) => !["Succeeded", "Failed"].includes(pod.status?.phase));
  const uses = Map.groupBy(
    active.flatMap((pod) => claimsOf(pod).map((key) => ({ key, pod }))),
    (each) => each.key,
  );
  const inOrder = events.toSorted((a, b) => a.metadata.resourceVersion - b.metadata.resourceVersion);
  const lastMessages = new Map(inOrder.map((event) => [event.involvedObject.uid, event.message]));
  const volumeByName = new Map(volumes.map((volume) => [volume.metadata.name, volume]));
  return claims.map((claim) => ({
    ...claim,
    users: pods && (uses.get(keyOf(claim)) ?? []).map((each) => each.pod),
    lastMessage: lastMessages.get(claim.metadata.uid),
    volume: volumeByName.get(claim.spec.volumeName),
    use: usage.get(claim.spec.volumeName),
  }));
}

/** @param {ApiObject} claim */
function pendingReason({ metadata, status: { phase } = {}, users, lastMessage }) {
  if (metadata.deletionTimestamp) return users?.length ? "It will be deleted once no pod uses it." : "";
  if (phase === "Bound") return "";
  const unplaced = users
    ?.flatMap((pod) => pod.status?.conditions ?? [])
    .find((each) => each.reason === "Unschedulable");
  return unplaced
    ? `${lastMessage ?? "It has no volume"}. Its pod cannot be scheduled: ${unplaced.message}`
    : (lastMessage ?? "");
}

/**
 * Returns the location of a volume's data: the node or server, and the directory.
 * @param {ApiObject} volume
 */
function volumeLocation({ spec }) {
  const terms = spec.nodeAffinity?.required?.nodeSelectorTerms ?? [];
  const nodes = terms
    .flatMap((term) => term.matchExpressions ?? [])
    .filter((each) => each.key === "kubernetes.io/hostname" && each.operator === "In");
  const host = nodes.length ? `node ${nodes.flatMap((each) => each.values).join(" or ")}` : "the node of its pod";
  const [where, directory] = spec.nfs
    ? [`NFS server ${spec.nfs.server}`, spec.nfs.path]
    : spec.csi
      ? [`driver ${spec.csi.driver}`, spec.csi.volumeHandle]
      : [host, (spec.local ?? spec.hostPath)?.path];
  return { where, directory };
}

/** Returns the copies of a replicated volume with their state, or else the node or server of its data. */
function dataPlace(volume) {
  const replication = replicationOf(volume);
  return replication ? replicationView(replication) : volumeLocation(volume).where;
}

/** Returns the location of a claim's data. Without access to volumes, it is inferred from a pod that uses it. */
function claimLocation({ metadata, spec, volume, users }) {
  if (volume) return dataPlace(volume);
  if (!spec.volumeName) return muted("not provisioned yet");
  const [user, first] = [users?.find((pod) => pod.spec.nodeName), metadata.annotations?.[SELECTED_NODE]];
  return user ? `in use on node ${user.spec.nodeName}` : first ? `created on node ${first}` : muted("unknown");
}

function sizeOf({ spec, status, use }) {
  const size = status?.capacity?.storage ?? spec.resources?.requests?.storage ?? "";
  return Number.isFinite(use?.usedBytes) ? `${bytes(use.usedBytes)} of ${size}` : size;
}

function claimState(claim) {
  const [{ tone, word }, why] = [phaseState(claim), pendingReason(claim)];
  return [status(tone, word), why && h("div", { class: "muted" }, why)];
}

const podLinks = ({ metadata, users }) =>
  users ? lines(users.map((pod) => objectLink("Pod", metadata.namespace, pod.metadata.name))) : muted("unknown");

const claimTable = (namespace) =>
  table({
    label: "Claims",
    empty: "There are no claims.",
    columns: [
      ...nameColumns(namespace, plainName),
      { title: "State", cell: claimState },
      textColumn("Size", sizeOf),
      { title: "On disk", cell: ({ use }) => use && diskUse([use]), sort: ({ use }) => diskBytes(use ? [use] : []) },
      { title: "Data", cell: claimLocation },
      { title: "Used by", cell: podLinks },
      textColumn("Class", (claim) => claim.spec.storageClassName || "none"),
      { title: "", cell: editButton },
    ],
  });

/** Says what happens when a claim is deleted. Only the built-in provisioners have a trash. */
function reclaimText(policy, provisioner = "") {
  if (policy !== "Delete") return "data is kept";
  return provisioner.startsWith("orchestr8.io/") ? "data goes to the trash" : "data is deleted permanently";
}

const volumeTable = () =>
  table({
    label: "Volumes",
    empty: "There are no volumes.",
    columns: [
      textColumn("Name", plainName),
      stateColumn(phaseState),
      textColumn("Size", (volume) => volume.spec.capacity?.storage ?? ""),
      {
        title: "Data",
        cell: (volume) => [dataPlace(volume), h("div", { class: "muted mono" }, volumeLocation(volume).directory)],
      },
      textColumn("Claim", ({ spec }) => (spec.claimRef ? keyOf({ metadata: spec.claimRef }) : "none")),
      textColumn("Reclaim policy", ({ metadata, spec }) =>
        reclaimText(spec.persistentVolumeReclaimPolicy, metadata.annotations?.[PROVISIONED_BY]),
      ),
      ageColumn,
    ],
  });

const classTable = () =>
  table({
    label: "Storage classes",
    filter: false,
    empty: "There are no storage classes.",
    columns: [
      {
        title: "Name",
        cell: ({ metadata }) => [
          metadata.name,
          " ",
          metadata.annotations?.[DEFAULT_CLASS] === "true" && h("span", { class: "badge" }, "default"),
        ],
      },
      textColumn("Provisioner", (each) => each.provisioner),
      textColumn("Volume binding", (each) =>
        each.volumeBindingMode === "WaitForFirstConsumer" ? "with the first pod" : "immediate",
      ),
      textColumn("Reclaim policy", (each) => reclaimText(each.reclaimPolicy, each.provisioner)),
      textColumn("Expandable", (each) => (each.allowVolumeExpansion ? "yes" : "no")),
    ],
  });
