// Grants and revokes roles by writing RoleBindings and ClusterRoleBindings.

import { api, field, fill, h, may, notice, path } from "../lib/ui.js";
import { select } from "./inputs.js";

const RBAC = "rbac.authorization.k8s.io";
const COMMON_ROLES = {
  view: "read applications, but not Secrets",
  edit: "deploy applications; root on the nodes",
  admin: "edit, and grant roles; root on the nodes",
  "orchestr8:viewer": "read everything but Secrets",
  "cluster-admin": "full control",
};
const ROOT_WARNING =
  "This role is root on the nodes: it can create pods, and a pod can mount the files of its node. Grant it only to " +
  "people whom you trust with the whole cluster, unless a Pod Security level restricts the namespace.";

export const isBuiltIn = ({ metadata }) => Boolean(metadata.labels?.["kubernetes.io/bootstrapping"]);

/**
 * Resolves to the `fields` that choose a role and its scope, and to `grant(subject, query)`, which binds it.
 * @param {Page} page
 */
export async function roleChooser(page) {
  const isClusterWide = await may({ verb: "create", kind: "ClusterRoleBinding" });
  const { items } = (await may({ verb: "list", kind: "ClusterRole" }))
    ? await api.get(path("ClusterRole"))
    : { items: [] };
  // The other built-in roles are for the cluster's components, or are parts of the common roles.
  const custom = items
    .filter((each) => !isBuiltIn(each))
    .map(({ metadata }) => metadata.name)
    .filter((name) => !name.startsWith("system:") && !Object.hasOwn(COMMON_ROLES, name));
  const role = select(Object.entries(COMMON_ROLES).map(([name, about]) => [name, `${name} (${about})`]));
  const options = custom.map((name) => h("option", { value: name }, name));
  if (custom.length) role.append(h("optgroup", { label: "Custom roles" }, options));
  const namespaces = [...new Set([page.namespace || "default", ...page.namespaces])];
  const scope = select([
    ...namespaces.map((name) => [name, `Namespace ${name}`]),
    ...(isClusterWide ? [["", "Whole cluster"]] : []),
  ]);
  const warning = h("div");
  role.onchange = () => {
    fill(warning, ["edit", "admin", "cluster-admin"].includes(role.value) && notice("warn", ROOT_WARNING));
  };
  const grant = (subject, query = "") =>
    api.post(path(scope.value ? "RoleBinding" : "ClusterRoleBinding", scope.value) + query, {
      metadata: { generateName: `${role.value}-${subject.name}-`.toLowerCase().replace(/[^a-z0-9]+/g, "-") },
      roleRef: { apiGroup: RBAC, kind: "ClusterRole", name: role.value },
      subjects: [subject],
    });
  return { fields: [field("Role", role), field("Scope", scope), warning], grant };
}

/** Returns a subject's name as the API server authenticates it. */
export const subjectName = ({ kind, name, namespace }, binding) =>
  kind === "ServiceAccount" ? `system:serviceaccount:${namespace || binding.metadata.namespace}:${name}` : name;

/** Removes the matching subjects, and deletes a binding that has no others. Fails if the binding has changed. */
export function revoke(binding, matches) {
  const { namespace, name, resourceVersion } = binding.metadata;
  const address = path(binding.kind, namespace, name);
  const subjects = binding.subjects.filter((subject) => !matches(subject));
  return subjects.length
    ? api.put(address, { ...binding, subjects })
    : api.delete(address, { preconditions: { resourceVersion } });
}
