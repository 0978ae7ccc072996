// Shows Gateways with their listeners, and the routes from Gateways to Services.

import { api, h, objectLink, path, requireKind, section, table } from "../lib/ui.js";
import { certificatesOf } from "./certificates.js";
import { editButton, lines, listOrReason, muted, nameColumns, stateColumn, textColumn } from "./object_parts.js";

const ROUTE_KINDS = ["HTTPRoute", "GRPCRoute", "TLSRoute"];
const HEALTHY_CONDITIONS = {
  Accepted: "True",
  Programmed: "True",
  ResolvedRefs: "True",
  PartiallyInvalid: "False",
  HostConflict: "False",
};

/** Resolves to the Gateway API kinds that the cluster serves. */
export async function servedKinds(signal) {
  const { group, version } = requireKind("Gateway");
  const { groups } = await api.get("/apis", { signal });
  const isServed = groups.some(
    ({ name, versions }) => name === group && versions.some((each) => each.version === version),
  );
  return isServed ? (await api.get(`/apis/${group}/${version}`, { signal })).resources.map((each) => each.kind) : [];
}

export async function gatewaysView(page, served) {
  /** @param {ApiObject} gateway */
  const certificateLines = ({ metadata, spec }) =>
    spec.listeners.flatMap(({ name, tls }) =>
      (tls?.certificateRefs ?? []).map((each) =>
        certificates.line(each.namespace || metadata.namespace, each.name, [name]),
      ),
    );
  const gateways = table({
    label: "Gateways",
    filter: false,
    empty: "There are no Gateways.",
    columns: [
      ...nameColumns(page.namespace),
      stateColumn((gateway) => stateOf(gateway, [...(gateway.status?.listeners ?? []), gateway.status])),
      textColumn("Class", (gateway) => gateway.spec.gatewayClassName),
      { title: "Listeners", cell: ({ spec }) => lines(spec.listeners.map(listenerText)) },
      { title: "Certificates", cell: (gateway) => lines(certificateLines(gateway)) },
      { title: "Addresses", cell: ({ status }) => lines((status?.addresses ?? []).map((each) => each.value)) },
      { title: "", cell: editButton },
    ],
  });
  const routes = table({
    label: "Routes",
    empty: "There are no routes.",
    columns: [
      ...nameColumns(page.namespace, (route) => [
        objectLink(route.kind, route.metadata.namespace, route.metadata.name),
        h("div", muted(route.kind)),
      ]),
      stateColumn((route) => stateOf(route, route.status?.parents ?? [])),
      {
        title: "Gateways",
        cell: (route) => lines((route.spec.parentRefs ?? []).map((each) => parentText(route, each))),
      },
      { title: "Hosts", cell: ({ spec }) => lines(spec.hostnames ?? [muted("same as the listener")]) },
      { title: "Rules", cell: (route) => lines((route.spec.rules ?? []).map((rule) => ruleText(route, rule))) },
      { title: "", cell: editButton },
    ],
  });
  const certificates = await certificatesOf(page, "gateway", gateways);
  const byKind = new Map(ROUTE_KINDS.filter((kind) => served.includes(kind)).map((kind) => [kind, []]));
  const mergeRoutes = (kind) => (items) => [...byKind.set(kind, items).values()].flat();
  const [first, ...others] = byKind.keys();
  const [shownGateways, shownRoutes] = await Promise.all([
    listOrReason(page, path("Gateway", page.namespace), gateways, certificates.rows),
    first && listOrReason(page, path(first, page.namespace), routes, mergeRoutes(first)),
    ...others.map((kind) =>
      page.live(path(kind, page.namespace), (items) => routes.show(mergeRoutes(kind)(items)), { optional: true }),
    ),
  ]);
  return [section("Gateways", shownGateways), first && section("Routes", shownRoutes)];
}

/** Returns a tone and a word from the conditions of `parts`, ignoring conditions about an older generation. */
function stateOf({ metadata }, parts) {
  const all = parts.flatMap((part) => part?.conditions ?? []);
  const conditions = all.filter(
    (each) => Object.hasOwn(HEALTHY_CONDITIONS, each.type) && each.observedGeneration === metadata.generation,
  );
  if (!conditions.length) return { tone: "unknown", word: "Pending" };
  const faults = conditions.filter((each) => each.status !== HEALTHY_CONDITIONS[each.type]);
  // Unresolved references cause the other faults, so report them first.
  const fault = faults.find((each) => each.type === "ResolvedRefs") ?? faults[0];
  return fault ? { tone: "warn", word: fault.reason } : { tone: "ok", word: "Served" };
}

const listenerText = ({ name, protocol, port, hostname }) =>
  `${name}: ${protocol} ${port}${hostname ? ` for ${hostname}` : ""}`;

const nameOf = (route, { namespace, name }) =>
  namespace && namespace !== route.metadata.namespace ? `${namespace}/${name}` : name;

const parentText = (route, parent) => `${nameOf(route, parent)}${parent.sectionName ? ` (${parent.sectionName})` : ""}`;

function matchText({ path, method, headers = [], queryParams = [] }) {
  const called = typeof method === "object" ? `${method.service ?? "*"}/${method.method ?? "*"}` : method;
  const conditions = [...headers, ...queryParams].map(({ name, value }) => `${name}=${value}`).join(" and ");
  return [called, path?.value, conditions && `with ${conditions}`].filter(Boolean).join(" ");
}

function ruleText(route, { matches = [], filters = [], backendRefs = [] }) {
  const asked = matches.map(matchText).join(", ") || "everything";
  if (filters.some((each) => each.type === "RequestRedirect")) return `${asked} is redirected`;
  const total = backendRefs.reduce((sum, each) => sum + each.weight, 0);
  const backends = backendRefs.map((each, index) => {
    const text = `${nameOf(route, each)}${each.port ? `:${each.port}` : ""}`;
    const isService = each.kind === "Service" && !each.group;
    return [
      index > 0 && ", ",
      isService ? objectLink("Service", each.namespace ?? route.metadata.namespace, each.name, text) : text,
      backendRefs.length > 1 && ` (${Math.round((100 * each.weight) / total || 0)}\u00a0%)`,
    ];
  });
  return [`${asked} to `, backends.length ? backends : "nothing"];
}
