// Builds the URLs of dashboard pages (as dashboard_urls.py does) and the API paths of objects.

import { h } from "./dom.js";
import KINDS from "./kinds.js";

const NO_NAMESPACE = "-";
const WORKLOADS = new Set([
  "cronjob",
  "daemonset",
  "deployment",
  "job",
  "replicaset",
  "replicationcontroller",
  "statefulset",
]);

/** Returns the URL of a page. If the last argument is an object, it becomes the query. */
export function href(...parts) {
  const given = typeof parts.at(-1) === "object" ? parts.pop() : {};
  const query = new URLSearchParams(Object.entries(given?.query ?? given ?? {}).filter(([, value]) => value));
  return `#/${parts.map((part) => encodeURIComponent(part || NO_NAMESPACE)).join("/")}${query.size ? `?${query}` : ""}`;
}

export function go(address) {
  location.hash = address;
}

/** Returns the path segments and the query of the current URL. */
export function here() {
  const [, route, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s) ?? ["", "", ""];
  return { parts: route.split("/").filter(Boolean).map(decoded), query: new URLSearchParams(query) };
}

/** Updates the current URL's query without adding a history entry. An empty value removes the parameter. */
export function setQuery(values) {
  const { parts, query } = here();
  history.replaceState(null, "", href(...parts, { query: { ...Object.fromEntries(query), ...values } }));
}

export function objectHref(kind, namespace, name) {
  kind = kind.toLowerCase();
  if (kind === "application") return href("apps", namespace, name);
  if (kind === "pod") return href("pod", namespace, name);
  if (kind === "node") return href("nodes", name);
  if (kind === "source") return href("sources");
  if (kind === "service") return href("network", namespace, name);
  if (kind === "persistentvolume" || kind === "persistentvolumeclaim") return href("storage");
  return href(WORKLOADS.has(kind) ? "workloads" : "history", namespace, kind, name);
}

export function objectLink(kind, namespace, name, text = name) {
  return h("a", { href: objectHref(kind, namespace, name) }, text);
}

/** Returns {kind, group, version, plural, namespaced} of a built-in kind, or undefined. */
export function kindOf(name) {
  return Object.hasOwn(KINDS, name.toLowerCase()) ? KINDS[name.toLowerCase()] : undefined;
}

/** Returns a built-in kind, like `kindOf`, but throws if there is no such kind. */
export function requireKind(name) {
  const kind = kindOf(name);
  if (!kind) throw new Error(`Unknown kind: ${name}`);
  return kind;
}

/** Returns the API path of a list, object or subresource. Pass a custom kind as an object from discovery.js. */
export function path(kindName, namespace = "", name = "", subresource = "") {
  const kind = typeof kindName === "string" ? requireKind(kindName) : kindName;
  const scope = kind.namespaced && namespace && namespace !== NO_NAMESPACE ? ["namespaces", namespace] : [];
  const parts = [...scope, kind.plural, name, subresource].filter(Boolean);
  // Browsers normalise such segments before sending, so the request would address a different object.
  if (parts.some((part) => /^\.\.?$|\//.test(part))) throw new Error("Invalid object name.");
  return `${kind.group ? `/apis/${kind.group}` : "/api"}/${kind.version}/${parts.map(encodeURIComponent).join("/")}`;
}

function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
