// The Images page: lists the images that were loaded or built, that nodes have pulled, or that pods use.

import { lines, muted, textColumn } from "../components/object_parts.js";
import { allContainers } from "../components/workload_state.js";
import {
  action,
  api,
  bytes,
  command,
  failure,
  fill,
  h,
  href,
  may,
  notice,
  objectLink,
  path,
  quote,
  section,
  status,
  table,
} from "../lib/ui.js";

const KINDS = ["LoadedImage", "Node", "Pod"];
const PINNED_TAG = /:[^/@]+@/;
const SYSTEM_IMAGE = /^localhost\/orchestr8-(haproxy|pause):/; // each node builds these for itself

/** @param {Page} page */
export default async function (page) {
  page.command("orchestr8 image list");
  const [seesLoaded, seesNodes, seesPods] = await Promise.all(KINDS.map((kind) => may({ verb: "list", kind })));
  const mayDeploy = await may({ verb: "create", kind: "Deployment", namespace: page.namespace });
  const list = imageTable(seesLoaded && seesNodes, mayDeploy);
  const errors = h("div", { class: "stack" });
  const lists = { LoadedImage: [], Node: [], Pod: [] };
  const follow = (kind, namespace = "") => {
    const draw = (items, error) => {
      lists[kind] = items;
      if (error) fill(errors, failure(error));
      list.show(imageRows(lists));
    };
    return page.live(path(kind, namespace), draw, { optional: kind !== "Pod" });
  };
  await Promise.all([
    seesLoaded && follow("LoadedImage"),
    seesNodes && follow("Node"),
    follow("Pod", seesPods ? "" : page.namespace),
  ]);
  return [
    errors,
    !(seesLoaded && seesNodes && seesPods) &&
      notice("idle", "This list has the images of the pods that you can see. The full list needs the viewer role."),
    list,
    section(
      "Add an image without a registry",
      h("p", "Build and deploy a directory, or copy an archive from podman save to every node:"),
      command("orchestr8 deploy ."),
      command("orchestr8 image load image.tar"),
    ),
  ];
}

/** Adds the default registry and tag, as api/images/names.py does. A name with a tag and a digest keeps both. */
function qualify(image) {
  const name = (/^([^/]*[.:][^/]*|localhost)\//.test(image) ? image : `docker.io/${image}`).replace(
    /^(?:index\.)?docker\.io\/([^/]+)$/,
    "docker.io/library/$1",
  );
  return /:[^/]+$/.test(name) ? name : `${name}:latest`;
}

function imageRows({ LoadedImage, Node, Pod }) {
  const rows = new Map();
  // A release pins its image as NAME:TAG@DIGEST, while nodes report NAME:TAG and NAME@DIGEST separately.
  const images = Pod.flatMap((pod) => allContainers(pod)).map(({ image }) => qualify(image));
  const pinned = images.filter((name) => PINNED_TAG.test(name));
  const tags = new Map(pinned.map((name) => [name.replace(PINNED_TAG, "@"), name.split("@")[0]]));
  const rowName = (name) => (PINNED_TAG.test(name) ? name.split("@")[0] : (tags.get(name) ?? name));
  const rowOf = (given) => {
    const name = rowName(given);
    if (!rows.has(name)) rows.set(name, { name, nodes: new Set(), pods: [], nodeCount: Node.length });
    return rows.get(name);
  };
  for (const pod of Pod) {
    for (const name of new Set(allContainers(pod).map(({ image }) => rowName(qualify(image)))))
      rowOf(name).pods.push(pod);
  }
  for (const node of Node) {
    for (const { names = [], sizeBytes } of node.status?.images ?? []) {
      const shown = names.filter((name) => !name.includes("@") || rows.has(rowName(name)));
      for (const name of shown.length ? shown : names.slice(0, 1)) {
        Object.assign(rowOf(name), { sizeBytes }).nodes.add(node.metadata.name);
      }
    }
  }
  for (const loaded of LoadedImage) {
    const nodes = new Set(loaded.status?.nodes?.filter(({ state }) => state === "Loaded").map(({ node }) => node));
    const sizeBytes = loaded.spec.blobs.reduce((sum, blob) => sum + blob.sizeBytes, 0);
    const own = loaded.spec.names.map((name) => rowOf(qualify(name)));
    const isUsed = own.some(({ pods }) => pods.length);
    for (const row of own) Object.assign(row, { loaded, nodes, sizeBytes, isUsed });
  }
  return [...rows.values()]
    .filter(({ name }) => !SYSTEM_IMAGE.test(name))
    .sort((one, other) => one.name.localeCompare(other.name));
}

function imageTable(seesCluster, mayDeploy) {
  const clusterColumns = [
    textColumn(
      "Source",
      ({ loaded, name }) => (loaded ? "Loaded" : name.startsWith("localhost/") ? "Local" : "Registry"),
      { class: "secondary" },
    ),
    { title: "Size", cell: ({ sizeBytes }) => sizeBytes && bytes(sizeBytes), sort: (row) => row.sizeBytes ?? 0 },
    { title: "Stored on", cell: nodesCell },
  ];
  const buttons = (row) =>
    h(
      "div",
      { class: "row buttons" },
      row.loaded && removeButton(row),
      mayDeploy && h("a", { class: "button", href: href("deploy", { image: row.name }) }, "Deploy"),
    );
  return table({
    label: "Images",
    key: ({ name }) => name,
    compact: true,
    empty: "There are no images yet. Nodes pull an image when a pod needs it.",
    columns: [
      textColumn("Image", ({ name }) => name, { class: "wide" }),
      ...(seesCluster ? clusterColumns : []),
      { title: "Used by", cell: podsCell, sort: ({ pods }) => pods.length },
      { title: "", cell: buttons, class: "state" },
    ],
  });
}

/** @param {ApiObject} row */
function nodesCell({ nodes, nodeCount, loaded, sizeBytes }) {
  const pending = (loaded?.status?.nodes ?? []).filter(({ state }) => state !== "Loaded");
  const progress = ({ node, state, message, bytesReceived }) =>
    state === "Failed"
      ? status("bad", `${node}: ${message}`)
      : status("busy", `${node}: ${bytes(bytesReceived)} of ${bytes(sizeBytes)}`);
  if (!loaded && !nodes.size) return muted("not reported");
  return lines([
    h("span", { title: [...nodes].join(", ") }, `${nodes.size} of ${nodeCount} nodes`),
    ...pending.map(progress),
  ]);
}

/** @param {ApiObject} row */
function podsCell({ pods: [first, ...others] }) {
  if (!first) return muted("no pod");
  return [
    objectLink("Pod", first.metadata.namespace, first.metadata.name),
    others.length > 0 && h("div", muted(`and ${others.length} more`)),
  ];
}

/** @param {ApiObject} row */
function removeButton({ loaded: { metadata, spec }, isUsed }) {
  const confirm = h(
    "div",
    { class: "stack" },
    h("p", `${spec.names.join(", ")} will be removed from every node. You can then no longer roll back to it.`),
    isUsed && notice("warn", "Pods use this image. They keep running, but their replacements may not start."),
    command(`orchestr8 image remove ${quote(metadata.name)}`),
  );
  return action("Remove", {
    need: { verb: "delete", kind: "LoadedImage", name: metadata.name },
    run: () => api.delete(path("LoadedImage", "", metadata.name)),
    confirm,
    danger: true,
    done: "The image was removed.",
  });
}
