// Shows a workload's environment variables. A Secret's value is shown only when the user asks for it.

import { api, facts, fill, h, isKnownToBeAllowed, may, objectLink, path, status } from "../lib/ui.js";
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
      containerVariables(namespace, env, envFrom),
    ]);
  return groups.length ? groups : muted("No variables are set.");
}

/** A Secret's keys are listed once they are read, if the user may read them. */
function containerVariables(namespace, env, envFrom) {
  const box = h("div");
  const direct = env.map((each) => [h("code", each.name), variableValue(namespace, each)]);
  const whole = ({ prefix = "", secretRef, configMapRef }) => [
    [h("code", `${prefix}*`), reference(namespace, secretRef, configMapRef)],
  ];
  const byKey = async (source) => {
    const { prefix = "", secretRef: { name = "" } = {} } = source;
    if (!name || !(await may({ verb: "get", kind: "Secret", namespace, name }))) return whole(source);
    const { data = {} } = await api.get(path("Secret", namespace, name));
    const isHidden = (key) => env.some((each) => each.name === prefix + key);
    const value = (key) =>
      isHidden(key)
        ? status("warn", "has no effect, because it is also set below")
        : secretValue(namespace, { name, key });
    return Object.keys(data).map((key) => [h("code", prefix + key), value(key)]);
  };
  const draw = (sources) => fill(box, facts([...sources.flat(), ...direct]));
  Promise.all(envFrom.map((each) => byKey(each).catch(() => whole(each)))).then(draw);
  return draw(envFrom.map(whole));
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
  const text = h(
    "code",
    value.replaceAll("$$", () => "$"),
  ); // as the container gets it
  const isSensitive = SENSITIVE_NAME.test(name) || URL_WITH_PASSWORD.test(value);
  return isSensitive ? h("details", h("summary", "Show value"), text) : text;
}
