// The What if page: simulates a drain, a host failure, more replicas or a manifest, without changing anything.

import { outcomeView, whatIf } from "../components/outcome.js";
import { yamlField } from "../components/yaml.js";
import { action, api, empty, failure, field, fill, go, h, href, may, path, quote, section } from "../lib/ui.js";

const SCALED = ["deployment", "statefulset"];
const ASSUMED =
  "The simulation runs the real scheduler and controllers on a copy of the state, and assumes that every scheduled pod becomes ready.";

/** @param {Page} page */
export default async function (page) {
  page.title("What if");
  page.actions(
    action("New object", {
      need: { verb: "create", kind: "ConfigMap", namespace: page.namespace || "default" },
      run: () => go(href("edit")),
    }),
  );
  const seesNodes = await may({ verb: "list", kind: "node" });
  const [nodes, workloads] = await Promise.all([listed("node"), workloadsOf(page)]);
  const forms = {
    ...(seesNodes && {
      drain: ["nodes are drained", nodeForm("drain", nodes, page)],
      lose: ["hosts fail", nodeForm("lose", nodes, page)],
    }),
    add: ["a workload gets more replicas", replicasForm(workloads)],
    apply: ["a manifest is applied", manifestForm(page.namespace || "default")],
  };
  const linked = ["drain", "lose"].find((name) => seesNodes && page.query.has(name));
  const options = Object.entries(forms).map(([value, [label]]) => h("option", { value }, label));
  const choice = h("select", { value: linked ?? (seesNodes ? "drain" : "add") }, options);
  const inputs = h("div", { class: "stack" });
  const answer = h("div", { "aria-live": "polite" });
  const form = () => forms[choice.value][1];
  let edits = 0; // used to discard an outcome if the form has changed since it was requested

  const changed = () => {
    edits++;
    fill(inputs, form().inputs);
    fill(answer, empty(ASSUMED));
    page.command(form().command());
  };
  const ask = async () => {
    const asked = edits;
    const at = new Date().toLocaleTimeString();
    fill(answer, empty("Simulating…"));
    const shown = await Promise.resolve()
      .then(() => whatIf(form().question(), { signal: page.signal }))
      .then(
        (outcome) => [outcomeView(outcome), h("p", { class: "muted" }, `As of ${at}. Nothing was changed. ${ASSUMED}`)],
        failure,
      );
    if (asked === edits) fill(answer, h("div", { class: "stack" }, shown));
  };
  const button = action("Show what would happen", { primary: true, run: ask });
  const onsubmit = (event) => {
    event.preventDefault();
    button.click();
  };
  changed();
  if (linked) await ask();
  const question = h(
    "form",
    { class: "card question", oninput: changed, onsubmit },
    field("Suppose that", choice),
    inputs,
    button,
  );
  return [question, section("Outcome", answer)];
}

function nodeForm(verb, nodes, page) {
  const linked = page.query.get(verb)?.split(",") ?? [];
  const boxes = nodes.map(({ metadata: { name } }) =>
    h("input", { type: "checkbox", value: name, checked: linked.includes(name) }),
  );
  const chosen = () => boxes.filter((box) => box.checked).map((box) => box.value);
  const list = h(
    "div",
    { class: "row", role: "group", "aria-label": "Nodes" },
    boxes.map((box) => field(box.value, box)),
  );
  return {
    inputs: boxes.length ? list : h("p", { class: "muted" }, "The cluster has no nodes."),
    command: () => `orchestr8 whatif ${verb} ${quote(chosen().join(",") || "NODE")}`,
    question() {
      if (!chosen().length) throw new Error("Choose a node.");
      return { action: verb, nodes: chosen() };
    },
  };
}

function replicasForm(workloads) {
  const options = workloads.map(({ kind, namespace, name }) => h("option", `${namespace}/${name} (${kind})`));
  const choice = h("select", options);
  const replicas = h("input", { type: "number", min: 1, value: 1 });
  const chosen = () => workloads[choice.selectedIndex];
  return {
    inputs: h("div", { class: "row" }, field("Workload", choice), field("More replicas", replicas)),
    command() {
      const { kind = "deployment", namespace = "default", name = "NAME" } = chosen() ?? {};
      return `orchestr8 whatif add ${Math.max(1, Math.trunc(Number(replicas.value)))} ${quote(kind)}/${quote(name)} -n ${quote(namespace)}`;
    },
    question() {
      if (!chosen()) throw new Error("There is no Deployment or StatefulSet here.");
      if (!replicas.value || !replicas.validity.valid)
        throw new Error("More replicas must be a whole number, 1 or more.");
      return { action: "add", replicas: replicas.valueAsNumber, ...chosen() };
    },
  };
}

function manifestForm(namespace) {
  const editor = yamlField(
    "Manifest",
    { rows: 12 },
    `One or more objects as YAML. The default namespace is ${namespace}.`,
  );
  return {
    inputs: editor,
    command: () => `orchestr8 whatif apply -f FILE -n ${quote(namespace)}`,
    question: () => ({ action: "apply", namespace, text: editor.textarea.value }),
  };
}

async function workloadsOf(page) {
  const lists = await Promise.all(SCALED.map((kind) => listed(kind, page.namespace)));
  return lists.flatMap((items, index) =>
    items.map(({ metadata: { namespace, name } }) => ({ kind: SCALED[index], namespace, name })),
  );
}

/** Resolves to the metadata of all objects of a kind, or to an empty list if the user may not list them. */
async function listed(kind, namespace) {
  const headers = { accept: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1" };
  if (!(await may({ verb: "list", kind, namespace }))) return [];
  return (await api.get(path(kind, namespace), { headers })).items ?? [];
}
