// Grants and revokes roles by writing RoleBindings and ClusterRoleBindings.

import { api, field, fill, h, may, notice, path } from "../lib/ui.js";
import { select } from "./inputs.js";

const RBAC = "rbac.authorization.k8s.io";
const COMMON_ROLES = {
  view: "read applications, but not Secrets",
  edit: "deploy and change applications",
  admin: "edit, and grant roles",
  "orchestr8:viewer": "read everything but Secrets",
  "cluster-admin": "full control",
};

/**
 * Resolves to the `fields` that choose a role and its scope, and to `grant(subject, query)`, which binds it.
 * @param {Page} page
 */
export async function roleChooser(page) {
  const isClusterWide = await may({ verb: "create", kind: "ClusterRoleBinding" });
  const { items } = (await may({ verb: "list", kind: "ClusterRole" }))
    ? await api.get(path("ClusterRole"))
    : { items: [] };
  const others = items
    .map(({ metadata }) => metadata.name)
    .filter((name) => !name.startsWith("system:") && !Object.hasOwn(COMMON_ROLES, name));
  const role = select([
    ...Object.entries(COMMON_ROLES).map(([name, about]) => [name, `${name} (${about})`]),
    ...others.map((name) => [name, name]),
  ]);
  const namespaces = [...new Set([page.namespace || "default", ...page.namespaces])];
  const scope = select([
    ...namespaces.map((name) => [name, `Namespace ${name}`]),
    ...(isClusterWide ? [["", "Whole cluster"]] : []),
  ]);
  const warning = h("div");
  role.onchange = () => {
    const text = "A user who can create pods can become root on the nodes, unless a Pod Security level prevents it.";
    fill(warning, ["edit", "admin", "cluster-admin"].includes(role.value) && notice("warn", text));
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
