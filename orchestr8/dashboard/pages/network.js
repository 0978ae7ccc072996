// The Network page: Services and endpoints, Ingresses and certificates, Gateways, and pod connectivity.
import { certificatesOf } from "../components/certificates.js";
import { gatewaysView, servedKinds } from "../components/gateways.js";
import {
  editButton,
  goneNotice,
  keyOf,
  labelFacts,
  lines,
  listOrReason,
  muted,
  nameColumns,
  named,
  nodeLink,
  problemsOf,
  scopeOption,
  stateColumn,
  textColumn,
} from "../components/object_parts.js";
import { facts, fill, h, href, objectLink, path, section, table, tabs } from "../lib/ui.js";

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

/** Returns the endpoints of the given slices. A dual-stack pod appears in two slices but is counted once. */
function endpointsOf(slices) {
  const byTarget = new Map();
  for (const { endpoints, ports } of slices) {
    for (const each of endpoints ?? []) {
      const key = each.targetRef?.name ?? each.addresses[0];
      const addresses = [...(byTarget.get(key)?.addresses ?? []), ...each.addresses];
      byTarget.set(key, { ...each, key, addresses, ports: ports ?? [], isReady: each.conditions?.ready !== false });
    }
  }
  return [...byTarget.values()];
}

/** Returns the tone and word for a Service. `endpoints` is null if the user may not read them. */
function serviceState({ spec, endpoints }) {
  if (spec.type === "ExternalName") return { tone: "idle", word: "External name" };
  if (!endpoints) return { tone: "unknown", word: "Unknown" };
  const ready = endpoints.filter((each) => each.isReady).length;
  if (!endpoints.length) return { tone: "bad", word: "No endpoints" };
  return {
    tone: ready === endpoints.length ? "ok" : ready ? "warn" : "bad",
    word: `${ready} of ${endpoints.length} ready`,
  };
}

const balancerAddresses = (object) =>
  (object.status?.loadBalancer?.ingress ?? []).map((each) => each.ip ?? each.hostname);

function addressesOf(service) {
  const { externalName, clusterIPs = [], externalIPs = [] } = service.spec;
  const inside = externalName ? [externalName] : clusterIPs.map((each) => (each === "None" ? "headless" : each));
  return [...inside, ...[...externalIPs, ...balancerAddresses(service)].map((each) => `${each} (external)`)];
}

const portsOf = ({ spec }) =>
  (spec.ports ?? []).map(
    ({ protocol, port, targetPort, nodePort }) =>
      `${protocol} ${port} to ${targetPort}${nodePort ? `, node port ${nodePort}` : ""}`,
  );

const linesColumn = (title, textsOf) => ({
  title,
  cell: (row) => lines(textsOf(row)),
  text: (row) => textsOf(row).join(" "),
});

async function services(page) {
  const list = table({
    label: "Services",
    empty: "There are no Services.",
    columns: [
      ...nameColumns(page.namespace, ({ metadata }) => serviceLink(metadata.namespace, metadata.name)),
      { ...stateColumn(serviceState), title: "Endpoints" },
      textColumn("Type", (service) => service.spec.type),
      linesColumn("Addresses", addressesOf),
      linesColumn("Ports", portsOf),
    ],
  });
  let all = [];
  /** @type {Map<string, ApiObject[]> | null} */
  let slices = null;
  const draw = () =>
    list.show(
      all.map((service) => ({ ...service, endpoints: slices && endpointsOf(slices.get(keyOf(service)) ?? []) })),
    );
  const onSlices = (items, error) => {
    slices = error
      ? null
      : Map.groupBy(items, ({ metadata }) => `${metadata.namespace}/${metadata.labels?.[SERVICE_LABEL]}`);
    draw();
  };
  await Promise.all([
    page.live(path("Service", page.namespace), (items) => {
      all = items;
      draw();
    }),
    page.live(path("EndpointSlice", page.namespace), onSlices, { optional: true }),
  ]);
  return list;
}

async function servicePage(page) {
  const [namespace, name] = page.parts;
  if (!name) throw new Error("Invalid URL: expected network/NAMESPACE/NAME.");
  const reference = { kind: "Service", metadata: { namespace, name } };
  page.title(name, h("a", { href: href("network", { namespace }) }, "Network"), `Service in ${namespace}`);
  page.command(`orchestr8 describe ${named(reference)}`);
  page.actions(editButton(reference));
  const [summary, labels] = [h("div"), h("div")];
  const list = table({
    label: "Endpoints",
    filter: false,
    key: (endpoint) => endpoint.key,
    empty: "No endpoints: no running pod matches the selector.",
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
  const selector = encodeURIComponent(`${SERVICE_LABEL}=${name}`);
  const [problems, endpoints] = await Promise.all([
    problemsOf(
      page,
      (subject) => subject.kind === "service" && subject.namespace === namespace && subject.name === name,
    ),
    listOrReason(page, `${path("EndpointSlice", namespace)}?labelSelector=${selector}`, list, endpointsOf),
    page.liveObject("Service", namespace, name, (service) => {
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

function endpointState({ isReady, conditions }) {
  if (isReady) return { tone: "ok", word: "Ready" };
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

function routesOf({ metadata, spec }) {
  const route = (text, { service }) => [
    `${text} to `,
    service
      ? serviceLink(metadata.namespace, service.name, `${service.name}:${service.port?.number ?? service.port?.name}`)
      : "a resource",
  ];
  const routes = (spec.rules ?? []).flatMap(({ host = "*", http }) =>
    (http?.paths ?? []).map((each) => route(`${host}${each.path ?? ""}`, each.backend)),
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
      { title: "Hosts and paths", cell: routesOf },
      {
        title: "Certificates",
        cell: ({ metadata, spec }) => lines((spec.tls ?? []).map((tls) => certificate(metadata.namespace, tls))),
      },
      linesColumn("Addresses", balancerAddresses),
      { title: "", cell: editButton },
    ],
  });
  const certificates = await certificatesOf(page, "ingress", list);
  await page.live(path("Ingress", page.namespace), (items) => list.show(certificates.rows(items)));
  return list;
}
