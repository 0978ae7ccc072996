// Predicts what the user may do from the rules that the API lists. The API server still makes the real decision.

import { kindOf } from "./addresses.js";
import { api } from "./api.js";

const CACHE_MS = 60_000;
const REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
const known = new Map(); // by namespace; "" holds the cluster-wide rules

/**
 * Resolves to whether the user has a permission. `need` is {verb, kind (or group and resource), subresource, namespace,
 * name}, {verb, path}, or an array of these.
 */
export async function may(need) {
  return !(await missingPermission(need));
}

/** Resolves to a sentence that names the first missing permission, or "". */
export async function missingPermission(need) {
  for (const each of [need ?? []].flat().map(withResource)) {
    const isAllowed = allows(await rules(""), each) || (each.namespace && allows(await rules(each.namespace), each));
    if (!isAllowed && each.verb === "*") return "You need administrator permissions.";
    if (!isAllowed) {
      const where = each.namespace ? ` in namespace ${each.namespace}` : "";
      return `You do not have permission to ${each.verb} ${each.path ?? each.resource}${where}.`;
    }
  }
  return "";
}

function withResource(need) {
  const kind = need.kind ? kindOf(need.kind) : undefined;
  const resource = [kind?.plural ?? need.resource, need.subresource].filter(Boolean).join("/");
  const namespace = need.namespace === "-" || kind?.namespaced === false ? "" : need.namespace;
  return { ...need, group: kind?.group ?? need.group ?? "", resource, namespace };
}

function rules(namespace) {
  if (!(known.get(namespace)?.until > Date.now())) {
    const review = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectRulesReview", spec: { namespace } };
    const answer = api.post(REVIEWS, review).then(
      ({ status }) => status,
      () => void known.delete(namespace),
    );
    known.set(namespace, { answer, until: Date.now() + CACHE_MS });
  }
  return known.get(namespace).answer;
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
