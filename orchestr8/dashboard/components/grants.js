// Grants and revokes roles by writing RoleBindings and ClusterRoleBindings.

import { api, field, fieldError, fill, h, may, notice, path } from "../lib/ui.js";
import { select } from "./inputs.js";

const RBAC = "rbac.authorization.k8s.io";
// A namespace's editors can act as its ServiceAccounts, so users must not share a namespace with applications.
export const USERS_NAMESPACE = "orchestr8-users";
export const DEVELOPER_ROLE = "orchestr8:developer";
const EDITING_ROLES = ["edit", DEVELOPER_ROLE, "admin"];
const COMMON_ROLES = {
  view: "read applications, but not Secrets",
  edit: "deploy applications",
  [DEVELOPER_ROLE]: "edit, rehearse and rewind",
  admin: "develop, and grant roles",
  "orchestr8:viewer": "read everything but Secrets",
  "cluster-admin": "full control",
};
const ROOT_WARNING =
  "This role is root on the nodes: it can create pods, and a pod can mount the files of its node. Grant it only to " +
  "people whom you trust with the whole cluster.";
export const LEVEL_NOTE =
  "The namespace gets the Pod Security level baseline, unless its level is stricter. This keeps its pods away from " +
  "the hosts.";

export const isBuiltIn = ({ metadata }) => Boolean(metadata.labels?.["kubernetes.io/bootstrapping"]);

/**
 * Resolves to the `fields` that choose a role and its scope, to `grant(subject, query)`, which binds it, and to
 * `isGranted(subject)`.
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
  const candidates = [...new Set([page.namespace || "default", ...page.namespaces])];
  const allowed = await Promise.all(
    candidates.map((namespace) => may({ verb: "create", kind: "RoleBinding", namespace })),
  );
  const namespaces = candidates.filter((name, index) => allowed[index] && name !== USERS_NAMESPACE);
  const scope = select([
    ...namespaces.map((name) => [name, `Namespace ${name}`]),
    ...(isClusterWide ? [["", "Whole cluster"]] : []),
  ]);
  const warning = h("div");
  let isWidened = false;
  const explain = () => {
    const isEditing = EDITING_ROLES.includes(role.value);
    const isRoot = role.value === "cluster-admin" || (isEditing && !scope.value);
    fill(warning, isRoot ? notice("warn", ROOT_WARNING) : isEditing && h("p", { class: "muted" }, LEVEL_NOTE));
  };
  role.onchange = () => {
    // In a namespace the role would not be full control. No other role may inherit the wide scope unnoticed.
    if (isClusterWide && role.value === "cluster-admin")
      [scope.value, isWidened] = ["", isWidened || scope.value !== ""];
    else if (isWidened) [scope.selectedIndex, isWidened] = [0, false];
    explain();
  };
  scope.onchange = explain;
  const grant = (subject, query = "") => bindRole(role.value, scope.value, subject, query);
  const isGranted = (subject) => isBound(role.value, scope.value, subject);
  return { isGranted, fields: [field("Role", role), field("Scope", scope), warning], grant };
}

async function isBound(role, namespace, subject) {
  const kind = namespace ? "RoleBinding" : "ClusterRoleBinding";
  if (!(await may({ verb: "list", kind, namespace }))) return false;
  const isSame = (binding) => (each) =>
    each.kind === subject.kind && subjectName(each, binding) === subjectName(subject, binding);
  const { items } = await api.latest(path(kind, namespace));
  return items.some(
    (each) => each.roleRef.kind === "ClusterRole" && each.roleRef.name === role && each.subjects?.some(isSame(each)),
  );
}

/** Binds a ClusterRole in a namespace, or everywhere, and resolves to what the masters have to say about it. */
export async function bindRole(role, namespace, subject, query = "") {
  if (namespace === USERS_NAMESPACE) {
    throw fieldError("namespace", "A role in this namespace could act as every token user. Choose another namespace.");
  }
  const binding = {
    metadata: { generateName: `${role}-${subject.name}-`.toLowerCase().replace(/[^a-z0-9]+/g, "-") },
    roleRef: { apiGroup: RBAC, kind: "ClusterRole", name: role },
    subjects: [subject],
  };
  const isConfined = namespace && EDITING_ROLES.includes(role);
  const { notes, warnings } = isConfined
    ? await api.post(`/orchestr8/v1/grants/${encodeURIComponent(namespace)}${query}`, binding)
    : { notes: [], warnings: [] };
  // The masters have already made the dry run, and a developer's namespace may not exist yet.
  if (!(isConfined && query)) {
    await api.post(path(namespace ? "RoleBinding" : "ClusterRoleBinding", namespace) + query, binding);
  }
  return [...notes, ...warnings.map((each) => `Note that ${each}.`)];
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
