// The Databases page: lists, creates, upgrades and deletes the databases of `orchestr8 database`.

import { databaseList } from "../components/database_list.js";
import { ApplicationChange } from "../components/deploy/change.js";
import { fieldRow, select, textInput } from "../components/inputs.js";
import { listOrReason } from "../components/object_parts.js";
import { operationList } from "../components/operations.js";
import { action, announce, api, dialog, field, fieldError, h, path, quote, section } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  page.title("Databases");
  page.command(`orchestr8 database list ${page.namespace ? `-n ${quote(page.namespace)}` : "-A"}`);
  const namespace = page.namespace || (page.namespaces.includes("default") ? "" : page.namespaces[0]) || "default";
  const { list, isDatabase, warning, engines } = await databaseList(page, namespace, "No databases yet.");
  const need = { verb: "create", kind: "Deployment", namespace };
  page.actions(action("Create database", { need, primary: true, run: () => create(page, namespace, engines) }));
  const rows = await listOrReason(page, path("Deployment", page.namespace), list, (items) => items.filter(isDatabase));
  const upgrades = await operationList(page, {
    matches: ({ spec }) => spec.type === "DatabaseUpgrade",
    empty: "No database was upgraded recently.",
  });
  return h("div", { class: "stack" }, warning, rows, section("Upgrades", upgrades));
}

/** Repeating a database's release changes it, so only this check keeps "Create" from doing that. */
async function checkNameIsFree(namespace, name) {
  const query = new URLSearchParams({ fieldSelector: `metadata.name=${name}` });
  const { items } = await api.latest(`${path("Deployment", namespace)}?${query}`);
  if (items.length) throw fieldError("name", `${name} already exists in ${namespace}. Choose another name.`);
}

async function create(page, preferredNamespace, engines) {
  const engine = select(Object.entries(engines).map(([key, { title }]) => [key, title]));
  const namespace = select(
    page.namespaces.map((each) => [each, each]),
    preferredNamespace,
  );
  const inputs = {
    name: textInput({ name: "name", required: true, value: "db" }),
    version: textInput({ name: "version" }),
    image: textInput({ name: "image" }),
    size: textInput({ name: "size", placeholder: "1Gi" }),
  };
  const replicated = h("input", { type: "checkbox" });
  engine.onchange = () => inputs.version.setAttribute("placeholder", engines[engine.value].version);
  engine.dispatchEvent(new Event("change"));
  const change = new ApplicationChange();
  const body = [
    fieldRow(field("Engine", engine), field("Version", inputs.version)),
    fieldRow(field("Name", inputs.name), field("Namespace", namespace)),
    field("Image", inputs.image, "Leave empty for the official image."),
    field("Size", inputs.size, "The volume grows by itself."),
    field("Keep the data on two nodes", replicated),
    change.element,
  ];
  const attempted = new Set(); // a failed attempt leaves its objects, which a corrected one takes over
  const run = async () => {
    const texts = Object.fromEntries(Object.entries(inputs).map(([key, each]) => [key, each.value.trim()]));
    const database = {
      ...texts,
      namespace: namespace.value,
      engine: engine.value,
      storageClass: replicated.checked ? "replicated" : "",
    };
    const key = `${namespace.value}/${texts.name}`;
    if (!attempted.has(key)) await checkNameIsFree(namespace.value, texts.name);
    attempted.add(key);
    const { warnings } = await change.run(namespace.value, { application: { name: texts.name, image: "" }, database });
    announce([`Database ${texts.name} is ready.`, ...warnings].join("\n"), warnings.length ? "warn" : "ok");
  };
  await dialog({ title: "Create database", body, submit: "Create", run });
}
