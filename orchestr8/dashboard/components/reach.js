// Shows which peers can connect to a pod and which it can connect to. The master evaluates the policies.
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

const REFRESH_SECONDS = 15; // picks up pods and policies in other namespaces, which this page does not watch
const CLOSED_BY = {
  egress: "blocked by the sender",
  ingress: "blocked by the receiver",
  "egress and ingress": "blocked by both",
};

/** Returns one running pod per owner. The others have the same labels and therefore the same peers. */
function representatives(pods) {
  const running = pods.filter(
    (pod) => pod.status?.phase === "Running" && !pod.spec.hostNetwork && !pod.metadata.deletionTimestamp,
  );
  return [...Map.groupBy(running, (pod) => controllerOf(pod)?.uid ?? pod.metadata.uid).values()].flatMap(
    // Each pod of a StatefulSet has a label of its own.
    (group) => (controllerOf(group[0])?.kind === "StatefulSet" ? group : [group[0]]),
  );
}

export async function reachView(page) {
  const onchange = () => {
    page.setQuery({ pod: choice.value });
    refresh();
  };
  const choice = h("select", { onchange });
  const [incoming, outgoing] = [peerTable("Incoming connections"), peerTable("Outgoing connections")];
  const both = h(
    "div",
    { class: "grid reach" },
    section("Incoming connections", incoming),
    section("Outgoing connections", outgoing),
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
    fill(remarks, remarksFor(reach));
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
  const afterChange = (items) => {
    if (isDrawn) refresh();
    return items;
  };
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

const remarksFor = ({ policies, allNamespaces }) => [
  h(
    "p",
    policies.length
      ? `Policies that select this pod: ${policies.join(", ")}.`
      : "No policy selects this pod, so only its peers' policies restrict its traffic.",
  ),
  !allNamespaces && notice("idle", "Only namespaces whose pods and policies you may list are shown."),
];

const rowsOf = ({ peers, outside }) => [
  ...outside.map(({ networks, ports }) => ({ addresses: networks.join(", ") || "any external address", ports })),
  ...peers,
];

function peerTable(label) {
  function who({ workload, addresses, pods }) {
    if (addresses) return addresses;
    const [kind, namespace, name] = workload.split(/[ /]/);
    return [objectLink(kind, namespace, name, `${namespace}/${name}`), pods > 1 && ` (${pods} pods)`];
  }
  /** @param {ApiObject} peer */
  const verdict = ({ ports, closedBy }) =>
    ports.length
      ? { tone: "ok", word: ports[0] === "all" ? "all ports" : ports.join(", ") }
      : { tone: "idle", word: CLOSED_BY[closedBy] };
  return table({
    label,
    key: (row) => JSON.stringify(row),
    empty: "No peers.",
    columns: [
      { title: "Peer", cell: who, text: (row) => row.addresses ?? row.workload },
      { title: "Ports", cell: (row) => status(verdict(row).tone, verdict(row).word), text: (row) => verdict(row).word },
    ],
  });
}

const policyTable = (namespace) =>
  table({
    label: "NetworkPolicies",
    filter: false,
    empty: "There are no NetworkPolicies, so all pods here can reach each other.",
    columns: [
      ...nameColumns(namespace, (policy) => policy.metadata.name),
      textColumn("Selects", ({ spec }) => selectorOf({ spec: { selector: spec.podSelector } }) || "all pods"),
      textColumn("Restricts", ({ spec }) => spec.policyTypes.join(", ")),
      ageColumn,
      { title: "", cell: editButton },
    ],
  });
