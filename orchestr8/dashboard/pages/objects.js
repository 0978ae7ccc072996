// The Objects page: lists the objects of any served kind, with the same columns as `orchestr8 get`.

import { editButton, scopeOption, textColumn } from "../components/object_parts.js";
import { listableKinds } from "../lib/discovery.js";
import {
  action,
  announce,
  api,
  command,
  failure,
  field,
  fill,
  go,
  h,
  href,
  kindOf,
  notice,
  path,
  quote,
  table,
} from "../lib/ui.js";

const READ_SECONDS = 5; // polls, because a watch would send whole objects
const DELETE_WARNINGS = {
  namespaces: "Everything in it will be deleted too.",
  "customresourcedefinitions.apiextensions.k8s.io": "All objects of this kind will be deleted too.",
  persistentvolumeclaims: "The data in its volume may be permanently deleted too.",
};

/** @param {Page} page */
export default async function (page) {
  const kinds = await listableKinds(page.namespace, page.signal);
  const [resource = (kinds.find((each) => each.resource === "configmaps") ?? kinds[0])?.resource] = page.parts;
  const kind = kinds.find((each) => each.resource === resource);
  if (!kind)
    return [
      chooser(kinds, ""),
      notice("warn", `The kind ${resource} does not exist, or you do not have permission to list it.`),
    ];
  const namespace = kind.namespaced ? page.namespace : "";
  page.command(`orchestr8 get ${quote(resource)}${kind.namespaced ? ` ${scopeOption(namespace)}` : ""}`);

  const box = h("div");
  let list;
  let before = new Map();
  let reads = 0;
  const read = async () => {
    const mine = ++reads;
    const { columns, rows } = await readTable(kind, namespace, page);
    if (mine !== reads) return;
    if (!list) {
      list = objectTable(kind, columns, kind.namespaced && !namespace, read);
      fill(box, list);
    }
    before = new Map(
      rows.map((row) => JSON.stringify(row)).map((text, index) => [text, before.get(text) ?? rows[index]]),
    );
    list.show([...before.values()]);
  };
  if (kind.verbs.includes("create")) page.actions(createButton(kind, namespace, read));
  await page.every(READ_SECONDS, read).catch((error) => {
    if (!error.status) throw error;
    fill(box, failure(error));
  });
  return [
    chooser(kinds, resource),
    box,
    list && h("p", { class: "muted" }, `This list refreshes every ${READ_SECONDS} seconds.`),
  ];
}

/** Returns a form with a submit button, because a select that navigates on change cannot be browsed with arrow keys. */
function chooser(kinds, resource) {
  const option = (each) => h("option", { value: each.resource }, each.kind);
  const groups = [...Map.groupBy(kinds, (each) => each.group)].map(([group, own]) =>
    h("optgroup", { label: group || "core" }, own.map(option)),
  );
  const choice = h("select", groups);
  choice.value = resource;
  const onsubmit = (event) => {
    event.preventDefault();
    if (choice.value) go(href("objects", choice.value));
  };
  return h(
    "form",
    { class: "toolbar bottom", onsubmit },
    field("Kind", choice),
    h("button", { type: "submit" }, "Show"),
  );
}

/**
 * Resolves to the server's columns and rows of {namespace, name, cells}. Secrets are read without metadata, and
 * therefore one namespace at a time, because the last-applied annotation contains their values.
 */
async function readTable(kind, namespace, page) {
  const isSecret = kind.resource === "secrets";
  const rows = [];
  let columns = [];
  for (const scope of isSecret && !namespace ? page.namespaces : [namespace]) {
    const address = `${path(kind, scope)}?includeObject=${isSecret ? "None" : "Metadata"}`;
    const answer = await api.getTable(address, page.signal);
    columns = answer.columnDefinitions ?? [];
    for (const { cells, object } of answer.rows ?? []) {
      rows.push({ namespace: object?.metadata.namespace ?? scope, name: object?.metadata.name ?? cells[0], cells });
    }
  }
  return { columns, rows };
}

function objectTable(kind, definitions, withNamespaces, refresh) {
  const word = kindOf(kind.kind)?.group === kind.group ? kind.kind.toLowerCase() : kind.resource;
  const cellColumn = ({ name, priority }, index) =>
    !priority && name !== "Name" && textColumn(name, ({ cells }) => String(cells[index] ?? ""));
  const buttons = ({ namespace, name }) =>
    h(
      "div",
      { class: "row end" },
      kind.verbs.includes("update") && editButton({ kind: kind.kind, metadata: { namespace, name } }, kind, refresh),
      h("a", { class: "button", href: href("history", namespace, word, name) }, "History"),
      kind.verbs.includes("delete") && deleteButton(kind, namespace, name, refresh),
    );
  const columns = [
    textColumn("Name", (row) => row.name),
    withNamespaces && textColumn("Namespace", (row) => row.namespace),
    ...definitions.map(cellColumn),
    { title: "", cell: buttons },
  ];
  const key = ({ namespace, name }) => `${namespace}/${name}`;
  return table({ label: "Objects", columns: columns.filter(Boolean), key, empty: `There are no ${kind.plural}.` });
}

function deleteButton(kind, namespace, name, refresh) {
  const confirm = h(
    "div",
    { class: "stack" },
    h(
      "p",
      `${kind.kind} ${name} will be deleted. ${DELETE_WARNINGS[kind.resource] ?? "The objects that it owns will be deleted too."}`,
    ),
    command(`orchestr8 delete ${quote(`${kind.resource}/${name}`)}${namespace && ` ${scopeOption(namespace)}`}`),
  );
  const run = async () => {
    const address = path(kind, namespace, name);
    await api.delete(address, { propagationPolicy: "Background" });
    const left = await api.latest(address).catch((error) => (error.status === 404 ? null : {}));
    await refresh();
    announce(...deletionReport(name, left));
  };
  const need = { verb: "delete", group: kind.group, resource: kind.plural, namespace, name };
  return action("Delete", { need, run, confirm, danger: true });
}

/**
 * Returns the text and tone for a deletion that was accepted. `left` is the object afterwards, or null if it is gone.
 * @returns {[string, string]}
 */
function deletionReport(name, left) {
  if (!left || (left.metadata && !left.metadata.deletionTimestamp)) return [`${name} was deleted.`, "ok"];
  const finalizers = left.metadata?.finalizers ?? [];
  if (!finalizers.length) return [`${name} is being deleted.`, "busy"];
  return [`${name} is not deleted yet. It waits for these finalizers: ${finalizers.join(", ")}.`, "warn"];
}

function createButton({ kind, group, version, plural }, namespace, refresh) {
  const text = `apiVersion: ${group ? `${group}/` : ""}${version}\nkind: ${kind}\nmetadata:\n  name: example\n`;
  const run = async () => {
    const { openEditor } = await import("../components/edit.js");
    if (await openEditor({ namespace, text, title: `New ${kind}` })) await refresh();
  };
  return action("Create", { need: { verb: "create", group, resource: plural, namespace }, run, primary: true });
}
