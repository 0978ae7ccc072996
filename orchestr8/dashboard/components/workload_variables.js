// Shows a workload's environment variables. A Secret is fetched only when the user asks for its value.

import { api, facts, fill, h, isKnownToBeAllowed, objectLink, path } from "../lib/ui.js";
import { muted } from "./object_parts.js";
import { allContainers, templateOf } from "./workload_state.js";

// Compose files often put credentials directly in variables. They should not appear unasked on a shared screen.
const SENSITIVE_NAME = /pass|pwd|secret|token|key|credential/i;
const URL_WITH_PASSWORD = /:\/\/[^/@:]*:[^/@]+@/;

export function variableList(workload) {
  const { namespace } = workload.metadata;
  const containers = allContainers(templateOf(workload));
  const groups = containers
    .filter(({ env, envFrom }) => env?.length || envFrom?.length)
    .map(({ name, env = [], envFrom = [] }) => [
      containers.length > 1 && h("h3", `Container ${name}`),
      facts([
        ...envFrom.map((each) => [
          h("code", `${each.prefix ?? ""}*`),
          reference(namespace, each.secretRef, each.configMapRef),
        ]),
        ...env.map((each) => [h("code", each.name), variableValue(namespace, each)]),
      ]),
    ]);
  return groups.length ? groups : muted("No variables are set.");
}

function reference(namespace, secret, configMap) {
  const [kind, { name, key }] = secret ? ["Secret", secret] : ["ConfigMap", configMap];
  const link = isKnownToBeAllowed({ verb: "get", kind, namespace, name }) ? objectLink(kind, namespace, name) : name;
  return muted([`from ${kind} `, link, key ? ` (key ${key})` : " (all keys)"]);
}

function secretValue(namespace, source) {
  const value = h("code");
  const show = async () => {
    try {
      const { data } = await api.latest(path("Secret", namespace, source.name));
      const bytes = Uint8Array.from(atob(data?.[source.key] ?? ""), (each) => each.charCodeAt(0));
      fill(value, new TextDecoder().decode(bytes));
    } catch (error) {
      fill(value, error.message);
    }
  };
  const mayRead = isKnownToBeAllowed({ verb: "get", kind: "Secret", namespace, name: source.name });
  return [reference(namespace, source), mayRead && h("details", h("summary", { onclick: show }, "Show value"), value)];
}

function variableValue(namespace, { name, value, valueFrom }) {
  const { secretKeyRef, configMapKeyRef, fieldRef, resourceFieldRef, fileKeyRef } = valueFrom ?? {};
  if (secretKeyRef) return secretValue(namespace, secretKeyRef);
  if (configMapKeyRef) return reference(namespace, null, configMapKeyRef);
  if (valueFrom) return muted(`from ${fieldRef?.fieldPath ?? resourceFieldRef?.resource ?? fileKeyRef?.path}`);
  if (!value) return muted("empty");
  const isSensitive = SENSITIVE_NAME.test(name) || URL_WITH_PASSWORD.test(value);
  return isSensitive ? h("details", h("summary", "Show value"), h("code", value)) : h("code", value);
}
