// Says where things are: pages of the dashboard (as dashboard_addresses.py does), and objects in the API.

import { h } from "./dom.js";
import KINDS from "./kinds.js";

const NO_NAMESPACE = "-";
const WORKLOADS = new Set(["cronjob", "daemonset", "deployment", "job", "replicaset", "replicationcontroller", "statefulset"]);

/** Returns the address of a page. An object as the last argument is its query. */
export function href(...parts) {
  const given = typeof parts.at(-1) === "object" ? parts.pop() : {};
  const query = new URLSearchParams(Object.entries(given?.query ?? given ?? {}).filter(([, value]) => value));
  return `#/${parts.map((part) => encodeURIComponent(part || NO_NAMESPACE)).join("/")}${query.size ? `?${query}` : ""}`;
}

export function go(address) {
  location.hash = address;
}

/** Returns the parts and the query of the present address. */
export function here() {
  const [, route, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
  return { parts: route.split("/").filter(Boolean).map(decoded), query: new URLSearchParams(query) };
}

/** Changes the present address's query without a new entry in the history. An empty value removes its name. */
export function setQuery(values) {
  const { parts, query } = here();
  history.replaceState(null, "", href(...parts, { query: { ...Object.fromEntries(query), ...values } }));
}

export function objectHref(kind, namespace, name) {
  kind = kind.toLowerCase();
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

/** Returns the API's path of a list, an object or a subresource. A custom kind is given as discovery.js finds it. */
export function path(kindName, namespace = "", name = "", subresource = "") {
  const kind = typeof kindName === "string" ? kindOf(kindName) : kindName;
  if (!kind) throw new Error(`the dashboard knows no kind ${kindName}`);
  const scope = kind.namespaced && namespace && namespace !== NO_NAMESPACE ? ["namespaces", namespace] : [];
  const parts = [...scope, kind.plural, name, subresource].filter(Boolean);
  // Browsers resolve these before they send a request, which would then be about something else.
  if (parts.some((part) => /^\.\.?$|\//.test(part))) throw new Error("no object has such a name");
  return `${kind.group ? `/apis/${kind.group}` : "/api"}/${kind.version}/${parts.map(encodeURIComponent).join("/")}`;
}

function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
