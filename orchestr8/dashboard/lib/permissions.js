// Predicts what the user may do from the rules that the API lists. The API server still makes the real decision.

import { kindOf } from "./addresses.js";
import { api } from "./api.js";
import { denial } from "./error_text.js";

const CACHE_MS = 60_000;
const PATIENCE_MS = 300;
const REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
const API_PATH = /^\/(?:api|apis\/([^/]+))\/[^/]+\/(?:namespaces\/([^/]+)\/)?([^/?]+)(?:\/([^/?]+))?/;
const requests = new Map(); // by namespace; "" stands for the cluster-wide rules
const known = new Map(); // the latest answers, in the same way

/**
 * Resolves to whether the user has a permission. `need` is {verb, kind (or group and resource), subresource, namespace,
 * name}, {verb, path}, or an array of these.
 */
export async function may(need) {
  return !(await missingPermission(need));
}

/** Resolves to a sentence that names the first missing permission, or "". */
export async function missingPermission(need) {
  const needs = [need ?? []].flat().map(withResource);
  if (needs.length) await readRules("");
  for (const each of needs) if (each.namespace && !allows(known.get(""), each)) await readRules(each.namespace);
  const missing = needs.find((each) => !isAllowed(each));
  if (!missing) return "";
  if (missing.verb === "*") return "You need administrator permissions.";
  return denial(missing.verb, missing.path ?? missing.resource, missing.namespace);
}

/** Returns whether the rules that have already been read grant a permission. The cluster-wide ones always have been. */
export function isKnownToBeAllowed(need) {
  return [need ?? []].flat().map(withResource).every(isAllowed);
}

/** Returns the permission to use a verb on the API path of a list or an object. */
export function permissionFor(verb, path) {
  const [group, namespace, resource, name] = (API_PATH.exec(path) ?? [])
    .slice(1)
    .map((part) => decodeURIComponent(part ?? ""));
  const selected = new URLSearchParams(path.split("?")[1]).get("fieldSelector")?.match(/^metadata\.name=([^,]*)$/)?.[1];
  return { verb, group, resource, namespace, name: name || selected };
}

function isAllowed(need) {
  return ["", need.namespace].some((each) => known.has(each) && allows(known.get(each), need));
}

function withResource(need) {
  const kind = need.kind ? kindOf(need.kind) : undefined;
  const resource = [kind?.plural ?? need.resource, need.subresource].filter(Boolean).join("/");
  const namespace = need.namespace === "-" || kind?.namespaced === false ? "" : need.namespace;
  return { ...need, group: kind?.group ?? need.group ?? "", resource, namespace };
}

function readRules(namespace) {
  if (!(requests.get(namespace)?.until > Date.now())) {
    const review = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectRulesReview", spec: { namespace } };
    const answer = api.post(REVIEWS, review).then(
      ({ status }) => known.set(namespace, status),
      () => {
        requests.delete(namespace);
        known.set(namespace, known.get(namespace));
      },
    );
    requests.set(namespace, { answer, until: Date.now() + CACHE_MS });
  }
  // Older rules are good enough while a master that does not answer delays the new ones.
  const { answer } = requests.get(namespace);
  return known.has(namespace) ? Promise.race([answer, new Promise((done) => setTimeout(done, PATIENCE_MS))]) : answer;
}

function allows(status, need) {
  if (!status) return true; // the rules are unknown, so let the API server decide
  const has = (list, value) => list?.includes("*") || list?.includes(value);
  if (need.path) {
    const covers = (url) => (url.endsWith("*") ? need.path.startsWith(url.slice(0, -1)) : url === need.path);
    return status.nonResourceRules?.some((rule) => has(rule.verbs, need.verb) && rule.nonResourceURLs.some(covers));
  }
  return status.resourceRules?.some(
    (rule) =>
      has(rule.verbs, need.verb) &&
      has(rule.apiGroups, need.group) &&
      (has(rule.resources, need.resource) || rule.resources.includes(`*/${need.subresource}`)) &&
      (!rule.resourceNames?.length || rule.resourceNames.includes(need.name)),
  );
}
