// The Databases page: lists, creates, upgrades and deletes the databases of `orchestr8 database`.

import { databaseList } from "../components/database_list.js";
import { ApplicationChange } from "../components/deploy/change.js";
import { fieldRow, select, textInput } from "../components/inputs.js";
import { listOrReason } from "../components/object_parts.js";
import { action, announce, dialog, field, h, path, quote } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  page.title("Databases");
  page.command(`orchestr8 database list ${page.namespace ? `-n ${quote(page.namespace)}` : "-A"}`);
  const namespace = page.namespace || page.namespaces[0] || "default";
  const { list, isDatabase, warning, engines } = await databaseList(page, namespace, "No databases yet.");
  const need = { verb: "create", kind: "Deployment", namespace: page.namespace };
  page.actions(action("Create database", { need, primary: true, run: () => create(page, engines) }));
  const rows = await listOrReason(page, path("Deployment", page.namespace), list, (items) => items.filter(isDatabase));
  return h("div", { class: "stack" }, warning, rows);
}

async function create(page, engines) {
  const engine = select(Object.entries(engines).map(([key, { title }]) => [key, title]));
  const namespace = select(
    page.namespaces.map((each) => [each, each]),
    page.namespace || undefined,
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
  const run = async () => {
    const texts = Object.fromEntries(Object.entries(inputs).map(([key, each]) => [key, each.value.trim()]));
    const database = {
      ...texts,
      namespace: namespace.value,
      engine: engine.value,
      storageClass: replicated.checked ? "replicated" : "",
    };
    const { warnings } = await change.run(namespace.value, { application: { name: texts.name, image: "" }, database });
    announce([`Database ${texts.name} is ready.`, ...warnings].join("\n"), warnings.length ? "warn" : "ok");
  };
  await dialog({ title: "Create database", body, submit: "Create", run });
}
