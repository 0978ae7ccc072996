// The dialog that changes the host name of a workload, or gives it one. An application has its own form.

import { action, api, dialog, field, go, h, href, may, notice, path } from "../lib/ui.js";
import { applicationOf } from "./deploy/links.js";
import { select, textInput } from "./inputs.js";
import { selects, templateOf } from "./workload_state.js";

const HOST_NAME = /^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z]([a-z0-9-]*[a-z0-9])?$/;
// The same annotations as those of `orchestr8 expose --host` (see applications/objects.py).
const ANNOTATIONS = {
  "ingress.orchestr8.io/redirect-to-https": "true",
  "ingress.orchestr8.io/cluster-ca": "true",
  "ingress.orchestr8.io/reuse-connections": "false",
};

export function editHostButton({ kind, metadata: { namespace, name } }) {
  const need = ["list", "patch"].map((verb) => ({ verb, kind: "Ingress", namespace }));
  const run = async () => {
    const workload = await api.latest(path(kind, namespace, name));
    if (!applicationOf(workload)) return editHost(workload);
    go(href("deploy", namespace, applicationOf(workload), { section: "domains" }));
    return false;
  };
  return action("Edit host name", { need, run, done: `The host name of ${name} was saved.` });
}

async function editHost(workload) {
  const { namespace, name } = workload.metadata;
  const list = async (kind) => (await api.latest(path(kind, namespace))).items;
  const [allServices, ingresses] = await Promise.all([list("Service"), list("Ingress")]);
  const services = allServices.filter((service) => selects(service, templateOf(workload)));
  const isOwn = ({ backend }) => services.some(({ metadata }) => metadata.name === backend.service?.name);
  const rules = ingresses.flatMap((ingress) => ingress.spec.rules ?? []).filter((rule) => rule.host && rule.http);
  const hosts = [...new Set(rules.filter(({ http }) => http.paths.some(isOwn)).map(({ host }) => host))];
  const ports = services.flatMap(({ metadata, spec }) =>
    (spec.ports ?? []).filter(({ protocol }) => protocol === "TCP").map(({ port }) => `${metadata.name}:${port}`),
  );
  if (!hosts.length && !ports.length)
    throw new Error(`${name} has no Service with a TCP port. Deploy it with a port, or create a Service.`);

  // The choice is the host name to replace, or else the port to publish.
  const choice = select((hosts.length ? hosts : ports).map((each) => [each, each]));
  const input = textInput({ required: true, placeholder: "shop.example.org", value: hosts[0] });
  const isShared = rules.some(({ host, http }) => hosts.includes(host) && !http.paths.every(isOwn));
  const hint = hosts.length
    ? "The old name stops working. An automatic certificate follows the new name, but your own must be replaced."
    : "It is served over HTTPS with an automatic certificate.";
  const body = [
    choice.length > 1 && field(hosts.length ? "Replace" : "Service and port", choice),
    field("Host name", input, hint),
    isShared && notice("warn", "Other Services share a host name with this workload. Their paths move with it."),
    h("p", { class: "muted" }, "Point the name at the cluster in DNS."),
  ];
  const run = async () => {
    const host = input.value.trim().toLowerCase().replace(/\.$/, "");
    if (hosts.length && host === choice.value) return;
    await checkHost(namespace, host, rules);
    if (!hosts.length) return createIngress(namespace, host, choice.value);
    for (const ingress of await list("Ingress")) await replaceHost(ingress, choice.value, host);
  };
  return dialog({ title: `Host name of ${name}`, body, submit: "Save", run });
}

async function checkHost(namespace, host, rules) {
  if (!HOST_NAME.test(host))
    throw new Error("Enter an ASCII host name such as shop.example.org, without a scheme, port, path or wildcard.");
  const report = await api.get(`/orchestr8/v1/ingress-hosts/${namespace}/${host}`);
  if (report.taken || rules.some((rule) => rule.host === host))
    throw new Error(`${host} is already in use. Choose another host name.`);
}

async function createIngress(namespace, host, target) {
  const [name, port] = target.split(":");
  if (!(await api.get(`/orchestr8/v1/ingress-hosts/${namespace}/${host}`)).enabled) {
    const isAdministrator = await may({ verb: "patch", kind: "ClusterSettings", name: "cluster" });
    const advice = isAdministrator ? "Enable it" : "Ask an administrator to enable it";
    throw new Error(`Ingress is disabled. ${advice} on the Settings page.`);
  }
  const backend = { service: { name, port: { number: Number(port) } } };
  await api.post(path("Ingress", namespace), {
    metadata: { name, annotations: ANNOTATIONS },
    spec: {
      ingressClassName: "orchestr8",
      rules: [{ host, http: { paths: [{ path: "/", pathType: "Prefix", backend }] } }],
      tls: [{ hosts: [host], secretName: `${name}-tls` }],
    },
  });
}

/** @param {ApiObject} ingress */
async function replaceHost({ metadata, spec: { rules = [], tls = [] } }, before, after) {
  const places = [
    ...rules.map(({ host }, index) => [host, `/spec/rules/${index}/host`]),
    ...tls.flatMap(({ hosts = [] }, index) => hosts.map((host, at) => [host, `/spec/tls/${index}/hosts/${at}`])),
  ];
  const changes = places
    .filter(([host]) => host === before)
    .flatMap(([, place]) => [
      { op: "test", path: place, value: before },
      { op: "replace", path: place, value: after },
    ]);
  if (changes.length) await api.patch(path("Ingress", metadata.namespace, metadata.name), changes, "json");
}
