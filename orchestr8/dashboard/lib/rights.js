// Tells beforehand what the user may do, from the rules that the API lists. The API still decides.

import { kindOf } from "./addresses.js";
import { api } from "./api.js";

const KEPT_MS = 60_000;
const REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
const known = new Map(); // by namespace; "" for the rules that hold everywhere

/** `need` is {verb, kind (or group and resource), subresource, namespace, name}, {verb, path}, or a list of them. */
export async function may(need) {
  return !(await missingRight(need));
}

/** Returns a sentence that names the first right that is missing, or "". */
export async function missingRight(need) {
  for (const each of [need ?? []].flat().map(withResource)) {
    const isAllowed = allows(await rules(""), each) || (each.namespace && allows(await rules(each.namespace), each));
    if (!isAllowed && each.verb === "*") return "You lack the rights of an administrator.";
    if (!isAllowed) {
      const where = each.namespace ? ` in the namespace ${each.namespace}` : "";
      return `You lack the right to ${each.verb} ${each.path ?? each.resource}${where}.`;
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
    known.set(namespace, { answer, until: Date.now() + KEPT_MS });
  }
  return known.get(namespace).answer;
}

function allows(status, need) {
  if (!status) return true; // unknown: the API will say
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
