// Shows how to reach a workload: its URLs and ports.

import { api, facts, fill, h, may, objectLink, path, status } from "../lib/ui.js";
import { servedKinds } from "./gateways.js";
import { keyOf, lines, muted } from "./object_parts.js";
import { severityTone } from "./problem_list.js";
import { selects, templateOf } from "./workload_state.js";
import { ingressUrls, routeUrls, serviceUrls } from "./workload_urls.js";

/**
 * Resolves to an element whose `show(workload, pods)` renders the URLs and ports.
 * @param {Page} page
 */
export async function accessView(page, namespace) {
  const box = h("div");
  /** @type {Record<string, ApiObject[]>} */
  const lists = { Service: [], Ingress: [], HTTPRoute: [], Gateway: [] };
  const unreadable = new Set();
  let template;
  let nodeAddress;
  let problems = [];

  function withProblem(owner, urls) {
    const problem = problems.find(({ hurts }) => hurts === `${owner.kind.toLowerCase()} ${keyOf(owner)}`);
    return urls.map((each) => ({ ...each, problem }));
  }

  function draw() {
    if (!template) return;
    const services = lists.Service.filter((service) => selects(service, template));
    const names = services.map(({ metadata }) => metadata.name);
    const urls = [
      ...lists.Ingress.flatMap((ingress) => withProblem(ingress, ingressUrls(ingress, names, proxy))),
      ...lists.HTTPRoute.flatMap((route) => withProblem(route, routeUrls(route, names, lists.Gateway))),
      ...services.flatMap((service) => serviceUrls(service, nodeAddress)),
    ];
    const links = [...new Map(urls.map((each) => [each.url, each])).values()].map(urlLink);
    const none = unreadable.size ? `unknown (cannot list: ${[...unreadable].join(", ")})` : "none";
    fill(
      box,
      facts([
        ["URL", links.length ? lines(links) : muted(none)],
        ["Ports", lines(describePorts(template, services))],
      ]),
    );
  }

  function follow(kind, scope = namespace) {
    const keep = (items, error) => {
      lists[kind] = items;
      if (error) unreadable.add(kind);
      draw();
    };
    return page.live(path(kind, scope), keep, { optional: true });
  }

  async function followRoutes() {
    if (!(await servedKinds(page.signal).catch(() => [])).includes("HTTPRoute")) return;
    const scope = (await may({ verb: "list", kind: "Gateway" })) ? "" : namespace;
    await Promise.all([follow("HTTPRoute"), follow("Gateway", scope)]);
  }

  const [proxy] = await Promise.all([readProxySettings(page), follow("Service"), follow("Ingress"), followRoutes()]);
  page.problems((report) => {
    problems = report.problems;
    draw();
  });
  const show = (workload, pods) => {
    template = templateOf(workload);
    nodeAddress = pods.find((pod) => pod.status?.hostIP)?.status.hostIP;
    draw();
  };
  return Object.assign(box, { show });
}

/** Resolves to the built-in proxy's settings. If they cannot be read, the standard ports are assumed. */
export async function readProxySettings({ signal }) {
  if (!(await may({ verb: "get", kind: "ClusterSettings", name: "cluster" }))) return {};
  const settings = await api.get(path("ClusterSettings", "", "cluster"), { signal }).catch(() => null);
  return settings?.spec?.ingress ?? {};
}

const urlLink = ({ url, isServed, problem }) => [
  url.includes("*") ? url : h("a", { class: "url", href: url, target: "_blank", rel: "noopener noreferrer" }, url),
  !isServed && !problem && [" ", status("warn", "not served yet")],
  problem && h("div", status(severityTone(problem), problem.summary ?? problem.cause)),
];

/** Returns a sentence for each port of the containers, which says how to reach it. */
function describePorts(template, services) {
  const declared = template.spec.containers.flatMap((container) => container.ports ?? []);
  const label = (number, protocol = "TCP") => `${protocol === "TCP" ? "Port" : `${protocol} port`} ${number}`;
  const routes = [
    ...services.flatMap(({ metadata: { namespace, name }, spec }) =>
      (spec.ports ?? []).flatMap(({ protocol, port, targetPort, nodePort }) => {
        const target = label(declared.find((each) => each.name === targetPort)?.containerPort ?? targetPort, protocol);
        return [
          { target, way: ["at ", objectLink("Service", namespace, name, `${name}:${port}`), " inside the cluster"] },
          { target, way: nodePort && `on port ${nodePort} of every node` },
        ];
      }),
    ),
    ...declared.map(({ containerPort, protocol, hostPort }) => ({
      target: label(containerPort, protocol),
      way: hostPort && `on port ${hostPort} of the pod's node`,
    })),
  ];
  return [...Map.groupBy(routes, ({ target }) => target)].map(([target, own]) => {
    const ways = own.filter(({ way }) => way).map(({ way }, index) => [index > 0 && ", and ", way]);
    return [target, ways.length ? [" is reachable ", ways] : " has no Service", "."];
  });
}
