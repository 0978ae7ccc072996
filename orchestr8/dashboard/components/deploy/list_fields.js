// The lists of an application's form whose rows do not map to the spec one to one: domains, variables and databases.

import { action, api, field, fieldError, fill, h, path } from "../../lib/ui.js";
import { createDatabase } from "../database_dialog.js";
import { select, textArea, textInput } from "../inputs.js";
import { bind, Rows, setValue } from "./controls.js";

const DATABASE = "orchestr8.io/database";
const SSL_HINT =
  "They accept no TLS. If the application insists on it, add the variable PGSSLMODE with the value disable.";
const ROLES = [
  ["main", "Main name"],
  ["other", "Additional name"],
  ["redirect", "Redirects to the main name"],
];

/** @param {ApiObject} spec */
export function domainsControl({ hosts = [], redirects = [] }) {
  const roles = () => [...rows.list.querySelectorAll("select")];
  const draw = ({ name, role }) => {
    const host = textInput({ required: true, placeholder: "shop.example.org", value: name });
    const choice = select(ROLES, role ?? (roles().some(({ value }) => value === "main") ? "other" : "main"));
    choice.onchange = () => {
      const others = choice.value === "main" ? roles().filter((each) => each !== choice) : [];
      for (const each of others) if (each.value === "main") each.value = "other";
    };
    // People paste the address from their browser.
    const read = () => ({
      name: host.value
        .trim()
        .toLowerCase()
        .replace(/^https?:\/\/|\/$/g, ""),
      role: choice.value,
    });
    return { cells: [field("Host name", host), field("Role", choice)], read };
  };
  const items = [
    ...hosts.map((name, index) => ({ name, role: index ? "other" : "main" })),
    ...redirects.map((name) => ({ name, role: "redirect" })),
  ];
  const rows = new Rows("spec.hosts", "Domains", "domain", items, draw, "Each is served over HTTPS.");
  const apply = (spec) => {
    const named = (wanted) => rows.read().flatMap(({ name, role }) => (role === wanted ? name : []));
    setValue(spec, "hosts", [...named("main"), ...named("other")]);
    setValue(spec, "redirects", named("redirect"));
  };
  return { element: rows.element, apply };
}

/** The value of a secret variable is never loaded. All variables of a project are secret. */
export function variablesControl(values, isProject) {
  const { spec: { env = {} } = {}, secretVariables = [] } = values ?? {};
  const draw = ({ name, value, isSecret = true }) => {
    const isStored = Boolean(name && isSecret);
    const key = textInput({ class: "mono", required: true, value: name, readonly: isStored });
    const text = textArea({ rows: 1, placeholder: isStored ? "unchanged" : null, value });
    const shown = text.value; // a textarea normalises line endings, which must not count as a change
    const secret = h("input", { type: "checkbox", checked: isSecret });
    const read = () => {
      const isKept = text.value === shown;
      if (isStored && isKept && !secret.checked) throw fieldError("spec.env", `${name}: enter the value to show.`);
      const given = isKept && name ? value : text.value;
      return { name: key.value.trim(), value: given, isSecret: secret.checked || isProject() };
    };
    const choice = h("div", { class: "for-containers" }, field("Secret", secret));
    return { cells: [field("Name", key), field("Value", text), choice], read };
  };
  const items = [
    ...Object.entries(env).map(([name, value]) => ({ name, value, isSecret: false })),
    ...secretVariables.map((name) => ({ name })),
  ];
  const hint = [
    h("span", { class: "for-containers" }, "Everyone who can view the namespace can read values that are not secret."),
    h("span", { class: "for-projects" }, "They are the project's .env file, and viewers cannot read them."),
  ];
  const sorted = items.toSorted((one, other) => one.name.localeCompare(other.name));
  const rows = new Rows("spec.env", "Variables", "variable", sorted, draw, hint);
  rows.list.classList.add("variables");
  const file = textArea({ name: "envFile", placeholder: "NAME=value" });
  const paste = h("details", h("summary", "Paste a .env file"), field(".env file", file, "Its variables are secret."));
  const complete = (submission) => {
    const all = rows.read();
    const repeated = all.find(({ name }, index) => all.findIndex((each) => each.name === name) !== index);
    if (repeated) throw fieldError("spec.env", `${repeated.name} is set twice. Remove one of its rows.`);
    const pairs = (wanted) => all.filter(wanted).map(({ name, value }) => [name, value]);
    const visible = Object.fromEntries(pairs(({ isSecret }) => !isSecret));
    // A removed variable is also removed from the Secret, where it may have had another value.
    const removed = items.filter(
      ({ name, isSecret = true }) => !all.some((each) => each.name === name && (each.isSecret || !isSecret)),
    );
    setValue(submission.spec, "env", visible);
    submission.secretVariables = Object.fromEntries([
      ...removed.map(({ name }) => [name, null]),
      ...pairs(({ isSecret, value }) => isSecret && value !== undefined),
    ]);
    submission.envFile = file.value;
  };
  return { element: [rows.element, paste], complete };
}

/** `namespace()` returns the namespace that the form has at the moment. */
export function databasesControl({ databases = {} }, namespace) {
  const choices = new Set();
  const refresh = async () => {
    const address = `${path("Deployment", namespace() || "default")}?labelSelector=${DATABASE}`;
    const { items } = await api.latest(address).catch(() => ({ items: [] }));
    const names = items.flatMap(({ metadata }) => (metadata.labels[DATABASE] === metadata.name ? metadata.name : []));
    for (const choice of choices) showNames(choice, names, choice.value || names[0]);
  };
  const draw = ({ name = "DATABASE_URL", database }) => {
    const [choice, variable] = [h("select", { required: true }), textInput({ class: "mono", required: true })];
    const read = bind(variable, name);
    choices.add(showNames(choice, [], database));
    refresh();
    return {
      cells: [field("Database", choice), field("Its URL goes in", variable)],
      read: () => [read(), choice.value],
      label: database,
    };
  };
  const items = Object.entries(databases).map(([name, database]) => ({ name, database }));
  const rows = new Rows("spec.databases", "Databases", "database", items, draw, SSL_HINT);
  const create = async () => {
    const database = await createDatabase([namespace()], namespace());
    const hasEmptyRow = rows.read().some(([, chosen]) => !chosen);
    if (database && !hasEmptyRow) rows.add({ database });
    await refresh();
  };
  rows.addButton.after(action("Create a database", { run: create }));
  const apply = (spec) => {
    const pairs = rows.read();
    if (new Map(pairs).size < pairs.length) throw fieldError("spec.databases", "Give each database its own variable.");
    setValue(spec, "databases", Object.fromEntries(pairs));
  };
  return { element: rows.element, refresh, apply };
}

function showNames(choice, names, chosen = "") {
  const options = [...new Set([...names, chosen])].map((value) => h("option", { value }, value || "none exists"));
  return Object.assign(fill(choice, options), { value: chosen });
}
