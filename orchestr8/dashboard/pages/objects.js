// Lists the objects of any kind that the cluster serves, with the columns that `orchestr8 get` prints.

import { listedKinds } from "../lib/discovery.js";
import { action, api, command, failure, field, fill, go, h, href, kindOf, notice, path, quote, table } from "../lib/ui.js";
import { editButton, scopeOption, textColumn } from "../components/object_parts.js";

const READ_SECONDS = 5; // not a watch, which would send whole objects
const AS_TABLE = { accept: "application/json;as=Table;g=meta.k8s.io;v=v1" };
const GOES_WITH_IT = {
  namespaces: "Everything in it is deleted too.",
  "customresourcedefinitions.apiextensions.k8s.io": "All objects of its kind are deleted too.",
  persistentvolumeclaims: "The data of its volume may be deleted too, for good.",
};

export default async function (page) {
  const [resource = "configmaps"] = page.parts;
  const kinds = await listedKinds(page.signal);
  const kind = kinds.find((each) => each.resource === resource);
  if (!kind) return [chooser(kinds, ""), notice("warn", `The cluster serves no kind ${resource}.`)];
  const namespace = kind.namespaced ? page.namespace : "";
  page.command(`orchestr8 get ${quote(resource)}${kind.namespaced ? ` ${scopeOption(namespace)}` : ""}`);

  const box = h("div");
  let list, before = new Map(), reads = 0;
  const read = async () => {
    const mine = ++reads;
    const { columns, rows } = await readTable(kind, namespace, page);
    if (mine !== reads) return;
    if (!list) fill(box, (list = objectTable(kind, columns, kind.namespaced && !namespace, read)));
    before = new Map(rows.map((row) => JSON.stringify(row)).map((text, index) => [text, before.get(text) ?? rows[index]]));
    list.show([...before.values()]);
  };
  if (kind.verbs.includes("create")) page.actions(createButton(kind, namespace, read));
  await page.every(READ_SECONDS, read).catch((error) => {
    if (!error.status) throw error;
    fill(box, failure(error));
  });
  return [chooser(kinds, resource), box, list && h("p", { class: "muted" }, `This list is read anew every ${READ_SECONDS} seconds.`)];
}

/** Returns a form, because a choice that leads away at once cannot be looked through with the arrow keys. */
function chooser(kinds, resource) {
  const option = (each) => h("option", { value: each.resource }, each.kind);
  const groups = [...Map.groupBy(kinds, (each) => each.group)].map(([group, own]) => h("optgroup", { label: group || "core" }, own.map(option)));
  const choice = h("select", groups);
  choice.value = resource;
  const onsubmit = (event) => {
    event.preventDefault();
    if (choice.value) go(href("objects", choice.value));
  };
  return h("form", { class: "toolbar bottom", onsubmit }, field("Kind", choice), h("button", { type: "submit" }, "Show"));
}

/**
 * Resolves to the server's columns, and to rows of {namespace, name, cells}. Secrets are read without their metadata,
 * and so namespace by namespace, because the annotation that `apply` leaves repeats their values.
 */
async function readTable(kind, namespace, page) {
  const isSecret = kind.resource === "secrets";
  const rows = [];
  let columns = [];
  for (const scope of isSecret && !namespace ? page.namespaces : [namespace]) {
    const address = `${path(kind, scope)}?includeObject=${isSecret ? "None" : "Metadata"}`;
    const answer = await api.get(address, { signal: page.signal, headers: AS_TABLE });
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
    h("p", `${kind.kind} ${name} is deleted. ${GOES_WITH_IT[kind.resource] ?? "What it owns goes with it."}`),
    command(`orchestr8 delete ${quote(`${kind.resource}/${name}`)}${namespace && ` ${scopeOption(namespace)}`}`),
  );
  const run = () => api.delete(path(kind, namespace, name), { propagationPolicy: "Background" }).then(refresh);
  const need = { verb: "delete", group: kind.group, resource: kind.plural, namespace, name };
  return action("Delete", { need, run, confirm, danger: true, done: `${name} is deleted.` });
}

function createButton({ kind, group, version, plural }, namespace, refresh) {
  const text = `apiVersion: ${group ? `${group}/` : ""}${version}\nkind: ${kind}\nmetadata:\n  name: example\n`;
  const run = async () => {
    const { openEditor } = await import("../components/edit.js");
    if (await openEditor({ namespace, text, title: `New ${kind}` })) await refresh();
  };
  return action("Create", { need: { verb: "create", group, resource: plural, namespace }, run, primary: true });
}
