// The Logs page: logs[/NAMESPACE[/KIND/NAME]], with the filters in its query.

import { logsCommand, logView } from "../components/log_view.js";
import { api, field, go, h, href, kindOf, objectLink, path } from "../lib/ui.js";

const KINDS = ["deployment", "statefulset", "daemonset", "cronjob", "job"];

/** @param {Page} page */
export default async function (page) {
  const [given, kind, name] = page.parts;
  const namespace = given || page.namespace || (page.namespaces.includes("default") ? "default" : page.namespaces[0]);
  if (!namespace) throw new Error("You do not have access to any namespace, so there are no logs to show.");
  const selector = page.query.get("selector") || undefined;
  const what = {
    namespace,
    ...(!name ? { selector } : kind === "pod" ? { pod: name } : { workload: `${kind}/${name}` }),
  };
  if (name)
    page.title(`Logs of ${name}`, h("a", { href: href("logs", namespace) }, "Logs"), objectLink(kind, namespace, name));

  // These lists only fill the drop-downs, so errors are ignored. The log view reports its own errors.
  const read = (...parts) => api.get(path(...parts), { signal: page.signal }).catch(() => null);
  const [named, ...lists] = await Promise.all([
    name && kindOf(kind) && read(kind, namespace, name),
    ...KINDS.map((each) => read(each, namespace)),
  ]);
  const changed = (filters) => {
    page.setQuery(filters);
    page.command(logsCommand(what, filters));
  };
  const view = logView({
    ...what,
    containers: containersOf(named),
    signal: page.signal,
    chosen: Object.fromEntries(page.query),
    changed,
  });
  return [chooser(page, namespace, name && `${kind}/${name}`, lists, selector), view];
}

function containersOf(object) {
  const spec = object?.spec?.jobTemplate?.spec ?? object?.spec;
  const { initContainers = [], containers = [], ephemeralContainers = [] } = spec?.template?.spec ?? spec ?? {};
  return [...containers, ...initContainers, ...ephemeralContainers].map((each) => each.name);
}

function chooser(page, namespace, current, lists, selector) {
  const show = (inNamespace, workload, labels) => {
    const query = { ...Object.fromEntries(page.query), container: "", selector: labels };
    go(href("logs", inNamespace, ...(workload ? workload.split("/") : []), { query }));
  };
  const option = (value, text = value) => h("option", { value }, text);
  const workloads = KINDS.flatMap((kind, index) =>
    (lists[index]?.items ?? [])
      .filter(({ metadata }) => !metadata.ownerReferences)
      .map(({ metadata }) => `${kind}/${metadata.name}`),
  );
  const namespaces = h(
    "select",
    { value: namespace, onchange: () => show(namespaces.value) },
    [...new Set([...page.namespaces, namespace])].map((each) => option(each)),
  );
  const choices = [
    option("", "The whole namespace"),
    [...new Set([...workloads, current])].filter(Boolean).map((each) => option(each)),
  ];
  const pods = h("select", { value: current || "", onchange: () => show(namespace, pods.value) }, choices);
  const labels = h("input", {
    value: selector ?? "",
    placeholder: "app=web",
    spellcheck: false,
    onchange: () => show(namespace, "", labels.value.trim()),
  });
  return h(
    "div",
    { class: "log-filters choice" },
    namespace !== page.namespace && field("In namespace", namespaces),
    field("Pods of", pods),
    !current && field("With labels", labels),
  );
}
