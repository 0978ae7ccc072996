// Manages users who log in with a token. Each user is a ServiceAccount.

import { action, api, dialog, field, fieldError, h, path, table } from "../lib/ui.js";
import { bindRole, DEVELOPER_ROLE, LEVEL_NOTE, revoke, roleChooser, subjectName, USERS_NAMESPACE } from "./grants.js";
import { select, textArea, textInput } from "./inputs.js";
import { ageColumn, textColumn } from "./object_parts.js";

const ACCOUNTS = { kind: "ServiceAccount", namespace: USERS_NAMESPACE };
const CREATE_TOKEN = { verb: "create", ...ACCOUNTS, subresource: "token" };
const DAY_SECONDS = 86_400;

const accountPath = (name = "", subresource = "") => path("ServiceAccount", USERS_NAMESPACE, name, subresource);

const lifetimeSelect = () =>
  select(
    [
      [1, "1 day"],
      [30, "30 days"],
      [365, "1 year"],
    ],
    30,
  );

export const addUserButton = (page) =>
  action("Add user", {
    need: [{ verb: "create", ...ACCOUNTS }, CREATE_TOKEN],
    primary: true,
    run: async () => addUser(page, "Add user", await roleChooser(page)),
  });

export const addDeveloperButton = (page) =>
  action("Add developer", {
    need: [{ verb: "create", ...ACCOUNTS }, CREATE_TOKEN],
    run: () => addUser(page, "Add developer", namespaceChooser(page)),
  });

/** Has the same result as `roleChooser`, for a developer. */
function namespaceChooser(page) {
  const title = "Lower-case letters, digits and hyphens.";
  const input = textInput({
    name: "namespace",
    required: true,
    pattern: "[a-z0-9]([a-z0-9\\-]*[a-z0-9])?",
    title,
    value: page.namespace,
  });
  const about =
    "A developer can deploy, rehearse, read logs and rewind, but cannot read your git logins or purge data.";
  return {
    fields: [
      field("Namespace", input, "It is created if it does not exist."),
      h("p", { class: "muted" }, `${about} ${LEVEL_NOTE}`),
    ],
    grant: (subject, query = "") => bindRole(DEVELOPER_ROLE, input.value, subject, query),
  };
}

export function userTable(viewer) {
  const buttons = (account) =>
    h("div", { class: "row buttons" }, tokenButton(account.metadata.name), removeButton(account.metadata.name, viewer));
  return table({
    label: "Token users",
    filter: false,
    compact: true,
    empty: "There are no token users yet.",
    columns: [
      textColumn("Name", ({ metadata }) => metadata.name),
      { ...ageColumn, class: "secondary" },
      { title: "", cell: buttons },
    ],
  });
}

async function addUser(page, title, { fields, grant }) {
  const hint = "Lower-case letters, digits, dots and hyphens.";
  const input = textInput({ name: "name", required: true, pattern: "[a-z0-9]([a-z0-9.\\-]*[a-z0-9])?", title: hint });
  const lifetime = lifetimeSelect();
  let notes = [];
  const run = async () => {
    const name = input.value;
    if (name === "default") throw fieldError("name", "The name default is reserved. Choose another name.");
    if (/[.-]\.|\.-/.test(name)) throw fieldError("name", "A dot must be between letters or digits.");
    await grant({ ...ACCOUNTS, name }, "?dryRun=All");
    if (!page.namespaces.includes(USERS_NAMESPACE)) {
      await api.post(path("Namespace"), { metadata: { name: USERS_NAMESPACE } }).catch((error) => {
        if (error.status !== 409) throw error;
      });
    }
    await api.post(accountPath(), { metadata: { name } }).catch((error) => {
      throw error.status === 409 ? fieldError("name", `The user ${name} already exists. Choose another name.`) : error;
    });
    notes = await grant({ ...ACCOUNTS, name });
  };
  const body = [field("Name", input, hint), fields, field("Token lifetime", lifetime)];
  if (await dialog({ title, body, submit: "Add", run })) await showNewToken(input.value, lifetime.value, notes);
}

async function showNewToken(name, days, notes = []) {
  const { status } = await api.post(accountPath(name, "token"), { spec: { expirationSeconds: days * DAY_SECONDS } });
  const token = textArea({ rows: 6, readonly: true, value: status.token, onfocus: () => token.select() });
  const expiry = new Date(status.expirationTimestamp).toLocaleString();
  await dialog({
    title: `Token for ${name}`,
    body: [
      h("p", `Send this token to ${name} privately. To log in, they paste it at ${location.origin}/ui/.`),
      field("Token", token, `It expires on ${expiry}, and will not be shown again.`),
      ...notes.map((each) => h("p", each)),
    ],
  });
}

function tokenButton(name) {
  const run = async () => {
    const lifetime = lifetimeSelect();
    const body = field("Token lifetime", lifetime, "Earlier tokens stay valid. To invalidate them, remove the user.");
    if (await dialog({ title: `New token for ${name}`, body, submit: "Create", run() {} })) {
      await showNewToken(name, lifetime.value);
    }
  };
  return action("New token", { need: { ...CREATE_TOKEN, name }, run });
}

function removeButton(name, viewer) {
  const user = `system:serviceaccount:${USERS_NAMESPACE}:${name}`;
  const run = async () => {
    if (user === viewer) throw new Error("You cannot remove yourself. Ask another administrator.");
    // Otherwise a later user of the same name would inherit the roles.
    for (const kind of ["RoleBinding", "ClusterRoleBinding"]) {
      for (const binding of (await api.get(path(kind))).items) {
        const matches = (subject) => subjectName(subject, binding) === user;
        if (binding.subjects?.some(matches)) await revoke({ ...binding, kind }, matches);
      }
    }
    await api.delete(accountPath(name));
  };
  return action("Remove", {
    need: [
      { verb: "delete", ...ACCOUNTS, name },
      { verb: "delete", kind: "ClusterRoleBinding" },
    ],
    confirm: `${name} will lose all roles, and their tokens and sessions will stop working.`,
    run,
    danger: true,
    done: `${name} was removed.`,
  });
}
