// The Users and access page: shows who has which role, grants and revokes roles, and manages token users.

import { isBuiltIn, revoke, roleChooser, subjectName, USERS_NAMESPACE } from "../components/grants.js";
import { fieldRow, select, textInput } from "../components/inputs.js";
import { listOrReason, scopeOption, textColumn } from "../components/object_parts.js";
import { addDeveloperButton, addUserButton, userTable } from "../components/token_users.js";
import {
  action,
  api,
  command,
  dialog,
  field,
  fieldError,
  h,
  may,
  notice,
  objectLink,
  path,
  section,
  table,
} from "../lib/ui.js";

const TYPES = { TokenUser: "Token user", User: "Certificate user", Group: "Group", ServiceAccount: "ServiceAccount" };

// `orchestr8 kubeconfig --admin NAME` creates the binding PREFIX + NAME, with a random group for each certificate.
const ADMIN_PREFIX = "orchestr8:admin:";

/** @param {Page} page */
export default async function (page) {
  const { namespace } = page;
  page.command(`orchestr8 get rolebindings,clusterrolebindings ${scopeOption(namespace)}`);
  const need = { verb: "create", kind: "RoleBinding", namespace };
  page.actions(
    action("Grant role", { need, run: () => grantRole(page), done: "The role was granted." }),
    addDeveloperButton(page),
    addUserButton(page),
  );
  const [roles, users] = await Promise.all([rolesSection(page), usersSection(page)]);
  const certificates = section(
    "Certificate users",
    h("p", "For the command line, issue a kubeconfig as an administrator. This gives a developer a namespace:"),
    command("orchestr8 kubeconfig --developer NAME -n NAMESPACE -o NAME.yaml"),
    h("p", "For any other role, issue a kubeconfig without permissions, and then grant the role here:"),
    command("orchestr8 kubeconfig --user NAME -o NAME.yaml"),
    h("p", "To lock the user out:"),
    command("orchestr8 certificate revoke NAME"),
  );
  return [roles, h("div", { class: "columns" }, users, certificates)];
}

async function usersSection(page) {
  if (!(await may({ verb: "list", kind: "ServiceAccount", namespace: USERS_NAMESPACE }))) return null;
  const people = (accounts) => accounts.filter(({ metadata }) => metadata.name !== "default");
  return section(
    "Token users",
    await listOrReason(page, path("ServiceAccount", USERS_NAMESPACE), userTable(page.user), people),
  );
}

async function rolesSection(page) {
  const list = grantTable(page.user);
  const bindings = { RoleBinding: [], ClusterRoleBinding: [] };
  const draw = () =>
    list.show(
      Object.values(bindings)
        .flat()
        .filter((binding) => builtIn.checked || !isBuiltIn(binding))
        .flatMap(grantsOf),
    );
  const builtIn = h("input", { type: "checkbox", onchange: draw });
  const follow = (kind) =>
    page.live(path(kind, page.namespace), (items) => {
      bindings[kind] = items;
      draw();
    });
  const seesCluster = await may({ verb: "list", kind: "ClusterRoleBinding" });
  await Promise.all([follow("RoleBinding"), seesCluster && follow("ClusterRoleBinding")]);
  const remark = seesCluster
    ? "The group system:masters, which includes kubernetes-admin, always has full control."
    : "You do not have permission to see the roles that apply to the whole cluster.";
  return section(
    "Roles",
    list,
    h("div", { class: "row spread" }, h("p", { class: "muted" }, remark), field("Show built-in bindings", builtIn)),
  );
}

function grantsOf(binding) {
  const rows = (binding.subjects ?? []).map((subject) => ({ binding, subject, ...identify(subject, binding) }));
  const people = Map.groupBy(rows, ({ type, name }) => `${type} ${name}`).values();
  return [...people].map((own) => ({ ...own[0], subjects: own.map(({ subject }) => subject) }));
}

/** Returns the name and the type under which people know a binding's subject. */
function identify({ kind, name, namespace }, binding) {
  const isAdminBinding = binding.kind === "ClusterRoleBinding" && binding.metadata.name.startsWith(ADMIN_PREFIX);
  if (isAdminBinding && kind === "Group" && name.startsWith(ADMIN_PREFIX))
    return { name: binding.metadata.name.slice(ADMIN_PREFIX.length), type: TYPES.User };
  const home = kind === "ServiceAccount" && (namespace || binding.metadata.namespace);
  if (home === USERS_NAMESPACE) return { name, type: TYPES.TokenUser };
  return { name: home ? `${home}/${name}` : name, type: TYPES[kind] };
}

function grantTable(user) {
  const roleName = ({ binding: { roleRef } }) => (roleRef.kind === "Role" ? `Role/${roleRef.name}` : roleRef.name);
  return table({
    label: "Roles",
    key: ({ binding, type, name }) => `${binding.metadata.uid} ${type} ${name}`,
    compact: true,
    empty: "No roles have been granted yet.",
    columns: [
      textColumn("Name", ({ name }) => name),
      textColumn("Type", ({ type }) => type),
      textColumn("Role", roleName),
      textColumn("Scope", ({ binding }) => binding.metadata.namespace ?? "Whole cluster"),
      {
        title: "Binding",
        class: "secondary",
        cell: ({ binding: { kind, metadata } }) => objectLink(kind, metadata.namespace, metadata.name),
      },
      // The masters would restore a built-in binding.
      { title: "", class: "state", cell: (row) => !isBuiltIn(row.binding) && revokeButton(row, user) },
    ],
  });
}

/** @param {ApiObject} row */
function revokeButton({ binding, subject, subjects: revoked, name, type }, user) {
  const { kind, metadata, roleRef, subjects } = binding;
  const scope = metadata.namespace ? `namespace ${metadata.namespace}` : "the whole cluster";
  const confirm = h(
    "div",
    { class: "stack" },
    h("p", `${name} will lose the role ${roleRef.name} in ${scope}, unless another binding also grants it.`),
    (type === TYPES.User ? name : subjectName(subject, binding)) === user &&
      notice("warn", "This is your own role. You may be unable to undo this."),
  );
  return action("Revoke", {
    need: {
      verb: subjects.length > revoked.length ? "update" : "delete",
      kind,
      namespace: metadata.namespace,
      name: metadata.name,
    },
    run: () => revoke(binding, (each) => revoked.includes(each)),
    confirm,
    danger: true,
    done: "The role was revoked.",
  });
}

async function grantRole(page) {
  const type = select(Object.entries(TYPES));
  const name = textInput({ name: "name", required: true });
  const { fields, grant, isGranted } = await roleChooser(page);
  const body = [fieldRow(field("Type", type), field("Name", name)), fields];
  const run = async () => {
    const subject = await findSubject(type.value, name.value.trim());
    if (await isGranted(subject)) throw fieldError("name", `${subject.name} already has this role in this scope.`);
    await grant(subject);
  };
  return dialog({ title: "Grant role", body, submit: "Grant", run });
}

async function findSubject(type, text) {
  if (type === "User" || type === "Group") return { kind: type, name: text };
  const [namespace, name, ...rest] = type === "TokenUser" ? [USERS_NAMESPACE, text] : text.split("/");
  if (!namespace || !name || rest.length) throw fieldError("name", "Enter the ServiceAccount as NAMESPACE/NAME.");
  const subject = { kind: "ServiceAccount", namespace, name };
  if (!(await may({ verb: "get", ...subject }))) return subject;
  await api.get(path("ServiceAccount", namespace, name)).catch((error) => {
    if (error.status === 404)
      throw fieldError("name", `${TYPES[type]} ${text} does not exist. Check the type and the name.`);
    throw error;
  });
  return subject;
}
