// Discovers the kinds that the cluster serves, including custom kinds.

import { kindOf } from "./addresses.js";
import { api } from "./api.js";
import { may } from "./permissions.js";

const AGGREGATED_DISCOVERY = { accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList" };

/** Resolves to the kinds that have lists, in the format of `kindOf` plus `verbs` and a `resource` such as jobs.batch. */
async function listedKinds(signal) {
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

/** Resolves to the kinds of `listedKinds` that the user may list in a namespace, or in all of them. */
export async function listableKinds(namespace, signal) {
  const kinds = await listedKinds(signal);
  const mayList = ({ group, plural, namespaced }) =>
    may({ verb: "list", group, resource: plural, namespace: namespaced ? namespace : "" });
  const allowed = await Promise.all(kinds.map(mayList));
  return kinds.filter((_, index) => allowed[index]);
}

/** Resolves to the kind for a name such as `deployment` or `deployments.apps`, or to undefined. */
export async function findKind(name, signal) {
  return (
    kindOf(name) ?? (await listedKinds(signal)).find((each) => [each.resource, each.kind.toLowerCase()].includes(name))
  );
}
