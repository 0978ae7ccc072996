// Asks the cluster which kinds it serves, custom ones included.

import { kindOf } from "./addresses.js";
import { api } from "./api.js";

const ALL_AT_ONCE = { accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList" };

/** Resolves to the kinds that can be listed, as `kindOf` gives them, with `verbs` and a `resource` such as jobs.batch. */
export async function listedKinds(signal) {
  const answers = await Promise.all(["/api", "/apis"].map((root) => api.get(root, { signal, headers: ALL_AT_ONCE })));
  const found = new Map();
  for (const { metadata, versions } of answers.flatMap((each) => each.items)) {
    const group = metadata?.name ?? "";
    for (const { version, resources } of versions) {
      for (const { resource: plural, responseKind, scope, verbs } of resources ?? []) {
        const resource = group ? `${plural}.${group}` : plural;
        if (found.has(resource) || !verbs?.includes("list")) continue; // the preferred version comes first
        found.set(resource, { kind: responseKind.kind, group, version, plural, namespaced: scope === "Namespaced", verbs, resource });
      }
    }
  }
  return [...found.values()];
}

/** Resolves to the kind that an address names, as `deployment` or `deployments.apps`, or to undefined. */
export async function findKind(name, signal) {
  return kindOf(name) ?? (await listedKinds(signal)).find((each) => [each.resource, each.kind.toLowerCase()].includes(name));
}
