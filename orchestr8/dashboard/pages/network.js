// The Network page: Services and endpoints, Ingresses and certificates, Gateways, and pod connectivity.
import { certificatesOf } from "../components/certificates.js";
import { gatewaysView, servedKinds } from "../components/gateways.js";
import {
  editButton,
  goneNotice,
  keyOf,
  labelFacts,
  lines,
  muted,
  nameColumns,
  named,
  nodeLink,
  problemsOf,
  scopeOption,
  stateColumn,
  textColumn,
} from "../components/object_parts.js";
import { readProxySettings } from "../components/workload_access.js";
import { failingFirst, podState, selects } from "../components/workload_state.js";
import { balancerAddresses, ingressUrl } from "../components/workload_urls.js";
import { facts, fill, h, href, notice, objectLink, path, section, table, tabs } from "../lib/ui.js";

const SERVICE_LABEL = "kubernetes.io/service-name";
const KINDS = [
  "service",
  "ingress",
  "gateway",
  "listenerset",
  "httproute",
  "grpcroute",
  "tlsroute",
  "backendtlspolicy",
];

const serviceLink = (namespace, name, text = name) => h("a", { href: href("network", namespace, name) }, text);

/** @param {Page} page */
export default async function (page) {
  if (page.parts.length) return servicePage(page);
  page.title("Network");
  page.command(`orchestr8 get services,ingresses,networkpolicies ${scopeOption(page.namespace)}`);
  const served = await servedKinds(page.signal);
  const all = [
    { label: "Services", draw: () => services(page) },
    { label: "Ingresses", draw: () => ingresses(page) },
    ...(served.includes("Gateway") ? [{ label: "Gateways", draw: () => gatewaysView(page, served) }] : []),
    { label: "Connectivity", draw: async () => (await import("../components/reach.js")).reachView(page) },
  ];
  return Promise.all([problemsOf(page, isOfNetwork(page)), tabs(all, page)]);
}

const isOfNetwork = (page) => (subject) =>
  KINDS.includes(subject.kind) && [subject.namespace, ""].includes(page.namespace);

/**
 * Returns the endpoints of a Service. A dual-stack pod appears in two slices but is counted once. A pending pod that has
 * no address yet appears in no slice, but is counted as not ready.
 */
function endpointsOf(slices, pendingPods) {
  const byTarget = new Map();
  for (const { endpoints, ports } of slices) {
    for (const each of endpoints ?? []) {
      const key = each.targetRef?.name ?? each.addresses[0];
      const addresses = [...(byTarget.get(key)?.addresses ?? []), ...each.addresses];
      // With publishNotReadyAddresses, `ready` is always true, and only `serving` reflects the pod's readiness.
      const isReady = each.conditions?.ready !== false && each.conditions?.serving !== false;
      byTarget.set(key, { ...each, key, addresses, ports: ports ?? [], isReady });
    }
  }
  for (const pod of pendingPods) {
    const key = pod.metadata.name;
    const unlisted = {
      key,
      targetRef: { kind: "Pod", name: key },
      nodeName: pod.spec.nodeName,
      addresses: [],
      ports: [],
    };
    byTarget.set(key, { ...(byTarget.get(key) ?? unlisted), pod });
  }
  return [...byTarget.values()];
}

/**
 * Calls `draw` with the Services of a namespace, or only the named one, now and after each change. Each has its
 * `endpoints`, which are null if the user may not read them.
 */
async function followServices(page, namespace, name, draw) {
  const lists = new Map();
  const queries = {
    Service: name && { fieldSelector: `metadata.name=${name}` },
    EndpointSlice: name && { labelSelector: `${SERVICE_LABEL}=${name}` },
    Pod: { fieldSelector: "status.phase=Pending" },
  };
  function redraw() {
    const serviceKey = ({ metadata }) => `${metadata.namespace}/${metadata.labels?.[SERVICE_LABEL]}`;
    const slices = lists.get("EndpointSlice") && Map.groupBy(lists.get("EndpointSlice"), serviceKey);
    const pods = Map.groupBy(lists.get("Pod") ?? [], (pod) => pod.metadata.namespace);
    const withEndpoints = (service) => {
      const pending = (pods.get(service.metadata.namespace) ?? []).filter(
        (pod) => !pod.metadata.deletionTimestamp && selects(service, pod),
      );
      return { ...service, endpoints: slices && endpointsOf(slices.get(keyOf(service)) ?? [], pending) };
    };
    draw(lists.get("Service").map(withEndpoints));
  }
  const follow = ([kind, query]) => {
    const keep = (items, error) => {
      lists.set(kind, error ? null : items);
      if (lists.size === Object.keys(queries).length) redraw();
    };
    const suffix = query ? `?${new URLSearchParams(query)}` : "";
    return page.live(path(kind, namespace) + suffix, keep, { optional: kind !== "Service" });
  };
  await Promise.all(Object.entries(queries).map(follow));
}

/** Returns whether each node answers for this Service itself, so that it needs no endpoints (see dns_service.py). */
const isNodeDns = (service) =>
  keyOf(service) === "kube-system/kube-dns" && !service.spec.selector && !service.endpoints?.length;

function serviceState(service) {
  if (service.spec.type === "ExternalName") return { tone: "idle", word: "External name" };
  if (isNodeDns(service)) return { tone: "ok", word: "Served by each node" };
  if (!service.endpoints) return { tone: "unknown", word: "Unknown" };
  const endpoints = service.endpoints.filter((each) => !each.conditions?.terminating);
  const ready = endpoints.filter((each) => each.isReady).length;
  if (!endpoints.length) return { tone: "bad", word: "No endpoints" };
  return {
    tone: ready === endpoints.length ? "ok" : ready ? "warn" : "bad",
    word: `${ready} of ${endpoints.length} ready`,
  };
}

/** Returns why a Service has no endpoints to list. */
function explainNoEndpoints(service) {
  if (service.spec.type === "ExternalName") return "This Service is a DNS alias, so it needs no endpoints.";
  if (isNodeDns(service)) return "Each node answers DNS queries itself, so this Service needs no endpoints.";
  if (!service.endpoints) return "You do not have permission to list EndpointSlices.";
  return service.spec.selector ? "No pod matches the selector." : "This Service has no selector and no endpoints.";
}

function addressesOf(service) {
  const { externalName, clusterIPs = [], externalIPs = [] } = service.spec;
  const inside = externalName ? [externalName] : clusterIPs.map((each) => (each === "None" ? "headless" : each));
  return [...inside, ...[...externalIPs, ...balancerAddresses(service)].map((each) => `${each} (external)`)];
}

const portsOf = ({ spec }) =>
  (spec.ports ?? []).map(
    ({ protocol, port, targetPort, nodePort }) =>
      `${protocol} ${port}${targetPort === port ? "" : ` → ${targetPort}`}${nodePort ? `, node port ${nodePort}` : ""}`,
  );

const linesColumn = (title, textsOf) => ({
  title,
  cell: (row) => lines(textsOf(row)),
  text: (row) => textsOf(row).join(" "),
});

async function services(page) {
  const list = table({
    label: "Services",
    compact: true,
    empty: "There are no Services.",
    columns: [
      ...nameColumns(page.namespace, ({ metadata }) => serviceLink(metadata.namespace, metadata.name)),
      { ...stateColumn(serviceState), title: "Endpoints" },
      textColumn("Type", (service) => service.spec.type, { class: "secondary" }),
      linesColumn("Addresses", addressesOf),
      linesColumn("Ports", portsOf),
    ],
  });
  await followServices(page, page.namespace, "", (all) => list.show(failingFirst(all, serviceState)));
  return list;
}

async function servicePage(page) {
  const [namespace, name] = page.parts;
  if (!name) throw new Error("Invalid URL: expected network/NAMESPACE/NAME.");
  const reference = { kind: "Service", metadata: { namespace, name } };
  page.title(name, h("a", { href: href("network", { namespace }) }, "Network"), `Service in ${namespace}`);
  page.command(`orchestr8 describe ${named(reference)}`);
  page.actions(editButton(reference));
  const [summary, endpoints, labels] = [h("div"), h("div"), h("div")];
  const list = table({
    label: "Endpoints",
    filter: false,
    key: (endpoint) => endpoint.key,
    columns: [
      {
        title: "Pod",
        cell: ({ targetRef }) =>
          targetRef?.kind === "Pod" ? objectLink("Pod", namespace, targetRef.name) : muted("none"),
      },
      stateColumn(endpointState),
      linesColumn("Addresses", (endpoint) => endpoint.addresses),
      linesColumn("Ports", (endpoint) => endpoint.ports.map((each) => `${each.protocol} ${each.port}`)),
      { title: "Node", cell: (endpoint) => nodeLink(endpoint.nodeName) },
    ],
  });
  const [problems] = await Promise.all([
    problemsOf(
      page,
      (subject) => subject.kind === "service" && subject.namespace === namespace && subject.name === name,
    ),
    followServices(page, namespace, name, ([service]) => {
      list.show(service?.endpoints ?? []);
      fill(endpoints, service && (service.endpoints?.length ? list : notice("idle", explainNoEndpoints(service))));
      fill(summary, service ? serviceFacts(service) : goneNotice("Service", namespace, name));
      fill(labels, service && labelFacts(service));
    }),
  ]);
  return [
    problems,
    section("Service", summary),
    section("Endpoints", endpoints),
    section("Labels and annotations", labels),
  ];
}

function endpointState({ isReady, conditions, pod }) {
  if (isReady) return { tone: "ok", word: "Ready" };
  if (pod) return podState(pod);
  return conditions.terminating ? { tone: "busy", word: "Terminating" } : { tone: "warn", word: "Not ready" };
}

const serviceFacts = (service) =>
  facts([
    ["Type", service.spec.type],
    ["DNS name", h("span", { class: "mono" }, `${service.metadata.name}.${service.metadata.namespace}`)],
    ["Addresses", lines(addressesOf(service))],
    ["Ports", lines(portsOf(service))],
    [
      "Selector",
      lines(Object.entries(service.spec.selector ?? {}).map((pair) => h("span", { class: "mono" }, pair.join("=")))),
    ],
  ]);

function routesOf(ingress, proxy) {
  const { metadata, spec } = ingress;
  const hostLink = (host, prefix = "") =>
    host.includes("*")
      ? host + prefix
      : h(
          "a",
          { href: ingressUrl(ingress, host, prefix, proxy), target: "_blank", rel: "noopener noreferrer" },
          host + prefix,
        );
  const route = (text, { service }) => [
    text,
    " to ",
    service
      ? serviceLink(metadata.namespace, service.name, `${service.name}:${service.port?.number ?? service.port?.name}`)
      : "a resource",
  ];
  const routes = (spec.rules ?? []).flatMap(({ host = "*", http }) =>
    (http?.paths ?? []).map((each) => route(hostLink(host, each.path), each.backend)),
  );
  return lines(spec.defaultBackend ? [...routes, route("everything else", spec.defaultBackend)] : routes);
}

async function ingresses(page) {
  const certificate = (namespace, { hosts = ["*"], secretName }) => certificates.line(namespace, secretName, hosts);
  const list = table({
    label: "Ingresses",
    empty: "There are no Ingresses.",
    columns: [
      ...nameColumns(page.namespace),
      { title: "Hosts and paths", cell: (ingress) => routesOf(ingress, proxy) },
      {
        title: "Certificates",
        cell: ({ metadata, spec }) => lines((spec.tls ?? []).map((tls) => certificate(metadata.namespace, tls))),
      },
      linesColumn("Addresses", balancerAddresses),
      { title: "", cell: editButton },
    ],
  });
  const [certificates, proxy] = await Promise.all([certificatesOf(page, "ingress", list), readProxySettings(page)]);
  await page.live(path("Ingress", page.namespace), (items) => list.show(certificates.rows(items)));
  return list;
}
