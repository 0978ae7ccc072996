// Draws the requests, errors and latency of each site that leads to a workload.

import { api, fill, h, isPaused, section } from "../lib/ui.js";
import { latency } from "./graph.js";
import { usageGraphs } from "./usage_graph.js";

const REFRESH_MS = 20_000;
const SITES_MAX = 10;
const COUNT = new Intl.NumberFormat("en-GB", { maximumFractionDigits: 1 });
const KINDS = {
  requests: { title: "Requests", format: perMinute, isCount: true },
  errors: { title: "Errors and timeouts", format: perMinute, isCount: true },
  p95Seconds: { title: "Latency (p95)", format: latency },
};
const UNLIMITED = { requests: null, errors: null, p95Seconds: null };

function perMinute(count) {
  return count === null || count === undefined ? "unknown" : `${COUNT.format(count)}/min`;
}

const siteName = ({ host, services }) => `${host === "*" ? "Any host" : host} (Service ${services.join(", ")})`;

/** Returns a section that stays hidden until one of the workload's sites has had a request. */
export function workloadTraffic({ namespace, workload, signal }) {
  const path = `/orchestr8/v1/traffic/${encodeURIComponent(namespace)}?${new URLSearchParams({ workload })}`;
  const [sites, remark] = [h("div", { class: "stack" }), h("p", { class: "muted" })];
  const element = section("Traffic", h("div", { class: "stack" }, sites, remark));
  element.hidden = true;
  const latest = new Map(); // by site name
  const add = (name) => {
    const read = async () => latest.get(name) ?? { unknown: "there were no requests in the last 24 hours" };
    const graphs = usageGraphs(read, UNLIMITED, signal, KINDS);
    sites.append(h("div", { class: "stack", role: "group", "aria-label": name }, h("h3", name), graphs));
  };
  const drawn = new Set();
  const show = ({ items, missing }) => {
    latest.clear();
    for (const item of items.toSorted((a, b) => b.total.requests - a.total.requests)) {
      const name = siteName(item);
      latest.set(name, graphItem(item));
      if (!drawn.has(name) && drawn.size < SITES_MAX) {
        drawn.add(name);
        add(name);
      }
    }
    const more = items.length > SITES_MAX && `The command line shows all ${items.length} sites (orchestr8 top sites). `;
    fill(remark, more, missing.length > 0 && `The figures are incomplete: ${missing.join("; ")}.`);
    element.hidden = !drawn.size;
  };
  const refresh = async (isFirst) => {
    if (signal.aborted) return;
    if (isFirst || !(document.hidden || isPaused())) {
      await api.get(path, { signal }).then(show, (error) => fill(remark, `Not up to date: ${error.message}`));
    }
    setTimeout(refresh, REFRESH_MS);
  };
  refresh(true);
  return element;
}

/** Returns the item with its graphs starting at the first request, and a summary of the day. */
function graphItem(item) {
  const first = item.requests.findIndex((count) => count > 0);
  const started = (values) => values.map((value, index) => (index < first ? null : value));
  const { requests, errors, p50Seconds, p99Seconds } = item.total;
  const note =
    `In 24 hours: ${COUNT.format(requests)} requests, ${COUNT.format((100 * errors) / (requests || 1))}% errors, ` +
    `median ${latency(p50Seconds)}, p99 ${latency(p99Seconds)}.`;
  return { ...item, requests: started(item.requests), errors: started(item.errors), marks: item.deploys, note };
}
