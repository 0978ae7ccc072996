// Shows who may talk to the pods of a workload and to whom they may talk. The master decides, as it does for nodes.
import {
  api,
  command,
  empty,
  failure,
  field,
  fill,
  h,
  notice,
  objectLink,
  path,
  quote,
  section,
  status,
  table,
} from "../lib/ui.js";
import { ageColumn, editButton, keyOf, listOrReason, nameColumns, scopeOption, textColumn } from "./object_parts.js";
import { controllerOf, selectorOf } from "./workload_state.js";

const REFRESH_SECONDS = 15; // for pods and policies of other namespaces, which this page does not follow
const CLOSED_BY = {
  egress: "closed by the sender",
  ingress: "closed by the receiver",
  "egress and ingress": "closed by both",
};

/** Returns one running pod of each owner: the others have the same labels, and so the same peers. */
function representatives(pods) {
  const running = pods.filter(
    (pod) => pod.status?.phase === "Running" && !pod.spec.hostNetwork && !pod.metadata.deletionTimestamp,
  );
  return [...Map.groupBy(running, (pod) => controllerOf(pod)?.uid ?? pod.metadata.uid).values()].flatMap(
    (group) => (controllerOf(group[0])?.kind === "StatefulSet" ? group : [group[0]]), // each of these has a label of its own
  );
}

export async function reachView(page) {
  const choice = h("select", { onchange: () => (page.setQuery({ pod: choice.value }), refresh()) });
  const [incoming, outgoing] = [peerTable("Who may connect to it"), peerTable("To whom it may connect")];
  const both = h(
    "div",
    { class: "grid reach" },
    section("Who may connect to it", incoming),
    section("To whom it may connect", outgoing),
  );
  const [remarks, shownCommand] = [h("div", { class: "stack" }), h("div")];
  let newest = 0;

  async function refresh() {
    const turn = ++newest;
    const [namespace, name] = choice.value.split("/");
    const reach = name && (await api.get(`/orchestr8/v1/reach/${choice.value}`).catch((error) => error));
    if (turn !== newest) return;
    both.hidden = !reach?.ingress;
    fill(shownCommand, name && command(`orchestr8 network reach ${quote(name)} ${scopeOption(namespace)}`));
    if (both.hidden) return fill(remarks, reach ? failure(reach) : empty("No pod is running."));
    fill(remarks, remarksOn(reach));
    incoming.show(rowsOf(reach.ingress));
    outgoing.show(rowsOf(reach.egress));
  }

  let isDrawn = false;
  await page.live(path("Pod", page.namespace), (pods) => {
    const chosen = choice.value || page.query.get("pod");
    const keys = [
      ...new Set([...representatives(pods), ...pods.filter((pod) => keyOf(pod) === chosen)].map(keyOf)),
    ].sort();
    fill(
      choice,
      keys.map((key) => h("option", { value: key }, page.namespace ? key.split("/")[1] : key)),
    );
    choice.value = keys.includes(chosen) ? chosen : keys[0];
    if (isDrawn && choice.value !== chosen) refresh();
  });
  const afterChange = (items) => (isDrawn && refresh(), items);
  const policies = await listOrReason(
    page,
    path("NetworkPolicy", page.namespace),
    policyTable(page.namespace),
    afterChange,
  );
  await page.every(REFRESH_SECONDS, () => (isDrawn && !choice.isConnected ? null : refresh()));
  isDrawn = true;
  const toolbar = h("div", { class: "toolbar" }, field("Pod", choice));
  return h("div", { class: "stack" }, toolbar, remarks, both, shownCommand, section("NetworkPolicies", policies));
}

const remarksOn = ({ policies, allNamespaces }) => [
  h(
    "p",
    policies.length
      ? `Policies that select it: ${policies.join(", ")}.`
      : "No policy selects it, so its own side is open.",
  ),
  !allNamespaces && notice("idle", "Only namespaces whose pods and policies you may list are shown."),
];

const rowsOf = ({ peers, outside }) => [
  ...outside.map(({ networks, ports }) => ({ addresses: networks.join(", ") || "any address outside", ports })),
  ...peers,
];

function peerTable(label) {
  function who({ workload, addresses, pods }) {
    if (addresses) return addresses;
    const [kind, namespace, name] = workload.split(/[ /]/);
    return [objectLink(kind, namespace, name, `${namespace}/${name}`), pods > 1 && ` (${pods} pods)`];
  }
  const verdict = ({ ports, closedBy }) =>
    ports.length
      ? { tone: "ok", word: ports[0] === "all" ? "all ports" : ports.join(", ") }
      : { tone: "idle", word: CLOSED_BY[closedBy] };
  return table({
    label,
    key: (row) => JSON.stringify(row),
    empty: "Nobody.",
    columns: [
      { title: "Who", cell: who, text: (row) => row.addresses ?? row.workload },
      { title: "Ports", cell: (row) => status(verdict(row).tone, verdict(row).word), text: (row) => verdict(row).word },
    ],
  });
}

const policyTable = (namespace) =>
  table({
    label: "NetworkPolicies",
    filter: false,
    empty: "There are none, so every pod here may talk to every other.",
    columns: [
      ...nameColumns(namespace, (policy) => policy.metadata.name),
      textColumn("Selects", ({ spec }) => selectorOf({ spec: { selector: spec.podSelector } }) || "all pods"),
      textColumn("Restricts", ({ spec }) => spec.policyTypes.join(", ")),
      ageColumn,
      { title: "", cell: editButton },
    ],
  });
