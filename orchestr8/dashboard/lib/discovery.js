// Discovers the kinds that the cluster serves, including custom kinds.

import { kindOf } from "./addresses.js";
import { api } from "./api.js";

const AGGREGATED_DISCOVERY = { accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList" };

/** Resolves to the listable kinds, in the format of `kindOf` plus `verbs` and a `resource` such as jobs.batch. */
export async function listedKinds(signal) {
  const answers = await Promise.all(
    ["/api", "/apis"].map((root) => api.get(root, { signal, headers: AGGREGATED_DISCOVERY })),
  );
  const found = new Map();
  for (const { metadata, versions } of answers.flatMap((each) => each.items)) {
    const group = metadata?.name ?? "";
    for (const { version, resources } of versions) {
      for (const { resource: plural, responseKind, scope, verbs } of resources ?? []) {
        const resource = group ? `${plural}.${group}` : plural;
        if (found.has(resource) || !verbs?.includes("list")) continue; // the preferred version comes first
        found.set(resource, {
          kind: responseKind.kind,
          group,
          version,
          plural,
          namespaced: scope === "Namespaced",
          verbs,
          resource,
        });
      }
    }
  }
  return [...found.values()];
}

/** Resolves to the kind for a name such as `deployment` or `deployments.apps`, or to undefined. */
export async function findKind(name, signal) {
  return (
    kindOf(name) ?? (await listedKinds(signal)).find((each) => [each.resource, each.kind.toLowerCase()].includes(name))
  );
}
