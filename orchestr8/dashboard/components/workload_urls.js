// Works out the URLs at which a workload's Services can be reached from outside the cluster.

const SCHEME_BY_PORT = { 80: "http", 443: "https", 3000: "http", 8000: "http", 8080: "http", 8443: "https" };

export const balancerAddresses = (object) =>
  (object.status?.loadBalancer?.ingress ?? []).map((each) => each.ip ?? each.hostname);

/** Returns whether a host name, which may start with a wildcard label, covers another. */
const covers = (pattern, host) => pattern === host || pattern === host.replace(/^[^.]+/, "*");

function formatUrl(scheme, host, port, path = "") {
  const isDefaultPort = !port || port === (scheme === "https" ? 443 : 80);
  // Keep only the literal start of a pattern. Without a leading slash, a path could change the URL's host.
  const prefix = path.match(/^\/[^*([?$]+/)?.[0].replace(/\.$/, "") ?? "";
  return `${scheme}://${host.includes(":") ? `[${host}]` : host}${isDefaultPort ? "" : `:${port}`}${prefix}`;
}

/** Returns the URL of one host and path of an Ingress, given the settings of the built-in proxy. */
export function ingressUrl(ingress, host, path, proxy) {
  const { tls = [], ingressClassName = "orchestr8" } = ingress.spec;
  const scheme = tls.some(({ hosts = [host] }) => hosts.some((each) => covers(each, host))) ? "https" : "http";
  return formatUrl(scheme, host, ingressClassName === "orchestr8" && proxy[`${scheme}Port`], path);
}

/**
 * Returns {url, isServed} for each rule of an Ingress that leads to one of the named Services.
 * @param {ApiObject} ingress
 * @param {string[]} services
 * @param {ApiObject} proxy The settings of the built-in proxy.
 */
export function ingressUrls(ingress, services, proxy) {
  const { rules = [], defaultBackend } = ingress.spec;
  const [address] = balancerAddresses(ingress);
  return (rules.length ? rules : [{}]).flatMap(({ host = address, http }) => {
    if (!host) return [];
    return [...(http?.paths ?? []), { backend: defaultBackend }]
      .filter(({ backend }) => services.includes(backend?.service?.name))
      .map(({ path }) => ({ url: ingressUrl(ingress, host, path, proxy), isServed: Boolean(address) }));
  });
}

/** Returns {url, isServed} for each host and path of an HTTPRoute that leads to one of the named Services. */
export function routeUrls(route, services, gateways) {
  const { parentRefs = [], hostnames, rules = [] } = route.spec;
  const namespaceOf = (reference) => reference.namespace ?? route.metadata.namespace;
  const isOwn = (backend) => services.includes(backend.name) && namespaceOf(backend) === route.metadata.namespace;
  const paths = rules
    .filter((rule) => rule.backendRefs?.some(isOwn))
    .flatMap(({ matches }) => matches?.map((each) => each.path?.value) ?? [""]);
  const isServed = route.status?.parents?.some(({ conditions }) =>
    conditions.some(({ type, status }) => type === "Accepted" && status === "True"),
  );
  return parentRefs.flatMap((parent) => {
    const gateway = gateways.find(
      ({ metadata }) => metadata.name === parent.name && metadata.namespace === namespaceOf(parent),
    );
    const listeners = (gateway?.spec.listeners ?? []).filter(
      ({ name, protocol, port }) =>
        /^HTTPS?$/.test(protocol) && name === (parent.sectionName ?? name) && port === (parent.port ?? port),
    );
    return listeners.flatMap(({ protocol, port, hostname }) =>
      (hostnames ?? [hostname ?? gateway.status?.addresses?.[0]?.value])
        .filter((host) => host && covers(hostname ?? host, host))
        .flatMap((host) =>
          paths.map((path) => ({ url: formatUrl(protocol.toLowerCase(), host, port, path), isServed })),
        ),
    );
  });
}

/** Returns {url, isServed} for each published port of a Service whose name or number suggests HTTP. */
export function serviceUrls(service, nodeAddress) {
  const [external] = [...balancerAddresses(service), ...(service.spec.externalIPs ?? [])];
  return (service.spec.ports ?? []).flatMap(
    ({ name = "", appProtocol = name, protocol, port, targetPort, nodePort }) => {
      const scheme = appProtocol.match(/^https?\b/)?.[0] ?? SCHEME_BY_PORT[targetPort] ?? SCHEME_BY_PORT[port];
      const [host, published] = external ? [external, port] : [nodeAddress, nodePort];
      const isReachable = protocol === "TCP" && scheme && host && published;
      return isReachable ? [{ url: formatUrl(scheme, host, published), isServed: true }] : [];
    },
  );
}
