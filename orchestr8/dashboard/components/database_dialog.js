// The dialog that creates a database. The leader does all of the release's work (master/applications/).

import { action, announce, api, dialog, field, fieldError, fill, h, notice, path } from "../lib/ui.js";
import { logFigure } from "./crash_log.js";
import { SIZE } from "./deploy/controls.js";
import { withEarlierDataQuestion } from "./deploy/earlier_data.js";
import { inFormWords } from "./deploy/words.js";
import { fieldRow, select, textInput } from "./inputs.js";
import { cancelOperation, operationAddress, startAndFollow } from "./operation_stream.js";

/** Repeating a database's release changes it, so only this check keeps "Create" from doing that. */
async function checkNameIsFree(namespace, name) {
  const query = new URLSearchParams({ fieldSelector: `metadata.name=${name}` });
  const { items } = await api.latest(`${path("Deployment", namespace)}?${query}`);
  if (items.length) throw fieldError("name", `${name} already exists in ${namespace}. Choose another name.`);
}

/** Resolves to the name of the new database, or to "". `namespaces` are those that the user can choose. */
export async function createDatabase(namespaces, preferredNamespace) {
  const { engines } = await api.get(`/orchestr8/v1/databases/${encodeURIComponent(preferredNamespace)}`);
  const engine = select(Object.entries(engines).map(([key, { title }]) => [key, title]));
  const namespace = select(
    namespaces.map((each) => [each, each]),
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
  const release = new DatabaseRelease();
  const body = [
    fieldRow(field("Engine", engine), field("Version", inputs.version)),
    fieldRow(field("Name", inputs.name), field("Namespace", namespace)),
    field("Image", inputs.image, "Leave empty for the official image."),
    field("Size", inputs.size, "The volume grows by itself."),
    field("Keep the data on two nodes", replicated),
    release.element,
  ];
  const attempted = new Set(); // a failed attempt leaves its objects, which a corrected one takes over
  const create = async () => {
    const texts = Object.fromEntries(Object.entries(inputs).map(([key, each]) => [key, each.value.trim()]));
    const database = {
      ...texts,
      size: SIZE.read(texts.size),
      namespace: namespace.value,
      engine: engine.value,
      storageClass: replicated.checked ? "replicated" : "",
    };
    const key = `${namespace.value}/${texts.name}`;
    if (!attempted.has(key)) await checkNameIsFree(namespace.value, texts.name);
    attempted.add(key);
    const { warnings } = await release.run(namespace.value, { application: { name: texts.name, image: "" }, database });
    announce(
      [`Database ${texts.name} is ready.`, ...warnings.map(inFormWords)].join("\n"),
      warnings.length ? "warn" : "ok",
    );
    return texts.name;
  };
  let created = Promise.resolve("");
  await dialog({ title: "Create database", body, submit: "Create", run: () => (created = create()) });
  return created.catch(() => ""); // the release continues if the dialog is closed, which reports a failure itself
}

/** `element` shows the progress, or the log of a failure. */
class DatabaseRelease {
  element = h("div", { class: "stack", "aria-live": "polite" });

  /** Resolves to the `warnings` of the release. */
  async run(namespace, given) {
    const request = { deletedData: "refuse", ...given };
    // The preview marks invalid fields, and asks about earlier data without leaving a failed operation.
    await withEarlierDataQuestion(request, () => api.post(`/orchestr8/v1/deploy-plan/${namespace}/release`, request));
    const output = new Map(); // by line number, because a master repeats the lines after a lost connection
    const texts = (wanted) => [...output.values()].filter(([kind]) => kind === wanted).map(([, text]) => text);
    let operation = "";
    const cancel = h("div", action("Cancel release", { run: () => cancelOperation(operation) }));
    const report = (text) =>
      fill(this.element, notice("busy", `${text}\nIt continues if you close this.`), operation && cancel);
    const onProgress = (line) => {
      operation = operationAddress(line);
      for (const [number, ...rest] of line.output ?? []) output.set(number, rest);
      report((line.step || "releasing").replace(/^./, (first) => first.toUpperCase()));
    };
    const address = `/orchestr8/v1/app-releases/${namespace}`;
    const last = await startAndFollow(address, request, {
      onProgress,
      onReconnect: () => report("Reconnecting"),
    }).finally(() => fill(this.element));
    if (!last.error) return { warnings: texts("warning") };
    fill(this.element, texts("log").length > 0 && logFigure().show("Last log lines", texts("log").join("\n")));
    throw Object.assign(new Error(last.error.message), { body: last.error });
  }
}
