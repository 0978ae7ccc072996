// Draws the resource usage of a node or pod over time: sparklines for lists, and graphs with a table alternative.
// A null value means unknown. It leaves a gap and is never drawn as zero.

import { api, bytes, empty, fill, h, isPaused } from "../lib/ui.js";
import { asTable, graph, known, mean, picture, rangeButtons, sum, TABLE_ROWS, timeFormat } from "./graph.js";

const REFRESH_MS = 20_000;
const DAY_MINUTES = 1440;
const MAX_POINTS = 30_000; // per request, across all pods of a workload
const POD_SERIES = { cpuCores: null, memoryBytes: null };
export const SERIES = {
  cpuCores: { title: "CPU", format: cores },
  memoryBytes: { title: "Memory", format: bytes },
  diskBytes: { title: "Disk", format: bytes },
};

export function cores(count) {
  if (count === null || count === undefined) return "unknown";
  return count >= 1
    ? `${Number(count.toFixed(2))} ${count < 1.005 ? "core" : "cores"}`
    : `${Math.round(count * 1000)}m`;
}

/** Returns a small graph of the values, scaled from zero to `top`. */
export function sparkline(values, top, label) {
  return picture(values, Math.max(top || 0, ...known(values)), {
    class: "sparkline",
    role: "img",
    "aria-label": label,
  });
}

const readUsage = async (path, signal) => (await api.get(`/orchestr8/v1/usage/${path}`, { signal })).items;

export function nodeUsage({ name, capacities, signal }) {
  return usageGraphs(async () => (await readUsage(`nodes/${encodeURIComponent(name)}`, signal))[0], capacities, signal);
}

export function podUsage({ namespace, name, signal }) {
  const path = `namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}`;
  return usageGraphs(async () => (await readUsage(path, signal))[0], POD_SERIES, signal);
}

/**
 * Returns graphs of the total usage of a workload's current and deleted pods, with a line at each of `rolloutTimes()`.
 * With many pods, they cover less than a day.
 */
export function workloadUsage({ namespace, workload, selector, countPods, rolloutTimes, signal }) {
  const read = async () => {
    const minutes = Math.min(DAY_MINUTES, TABLE_ROWS * Math.ceil(MAX_POINTS / TABLE_ROWS / countPods()));
    const query = new URLSearchParams({ labelSelector: selector, deletedOf: workload, minutes: String(minutes) });
    const items = await readUsage(`namespaces/${encodeURIComponent(namespace)}/pods?${query}`, signal);
    return { ...sumUsage(items), marks: rolloutTimes() };
  };
  return usageGraphs(read, POD_SERIES, signal);
}

function sumUsage(items) {
  const measured = items.filter((item) => !item.unknown);
  if (!measured.length) return { unknown: items[0]?.unknown ?? "there are no pods" };
  const [{ start, cpuCores }] = measured;
  // Nodes can respond in different minutes, so the series are aligned by their start.
  const total = (name) =>
    cpuCores.map((_, minute) => {
      const values = known(measured.map((item) => item[name][minute + (start - item.start) / 60] ?? null));
      return values.length ? sum(values) : null;
    });
  const current = items.filter((item) => !item.deleted).length;
  const missing = items.length - measured.length;
  const note = missing ? `No data for ${missing} of ${current} pods.` : current > 1 && `Total for all ${current} pods.`;
  return { start, cpuCores: total("cpuCores"), memoryBytes: total("memoryBytes"), note };
}

/**
 * Returns a self-refreshing graph for each series in `capacities`. `read` resolves to one item of the usage API.
 * `kinds` describes the series.
 * @param {Record<string, {title: string, format: GraphSeries["format"], isCount?: boolean}>} kinds
 */
export function usageGraphs(read, capacities, signal, kinds = SERIES) {
  const graphs = h("div", { class: "graphs" }, empty("Loading…"));
  const numbers = h("div", { class: "scroller" });
  const why = h("span", { class: "muted" });
  let minutes = DAY_MINUTES;
  let item;
  const draw = () => {
    if (!item) return;
    // If there is less data than the selected range, it still fills the width, and the axis shows where it starts.
    const all = item[Object.keys(capacities)[0]] ?? [];
    const measuredMinutes = all.length - all.findIndex((value) => value !== null);
    const count = Math.min(minutes, TABLE_ROWS * Math.ceil(measuredMinutes / TABLE_ROWS));
    const shown = Object.keys(capacities).map((name) => ({
      ...kinds[name],
      values: item[name]?.slice(-count) ?? [],
      capacity: capacities[name],
    }));
    const timeOf = (index) => timeFormat(count).format(1000 * (item.start + 60 * (all.length - count + index)));
    const marks = (item.marks ?? [])
      .map((time) => ((Date.parse(time) / 1000 - item.start) / 60 - (all.length - count)) / count)
      .filter((share) => share > 0 && share <= 1)
      .map((share) => ({ share }));
    fill(
      graphs,
      shown.map((series) => graph({ ...series, ...describe(series) }, timeOf, marks)),
    );
    fill(numbers, asTable(shown, timeOf));
    fill(
      why,
      item.unknown ? `Unknown: ${item.unknown}` : [item.note, marks.length > 0 && " Dashed lines mark rollouts."],
    );
  };
  const refresh = async (isFirst) => {
    if (signal.aborted) return;
    if (isFirst || !(document.hidden || isPaused())) {
      item = await read().catch((error) => ({ unknown: error.message }));
      draw();
    }
    setTimeout(refresh, REFRESH_MS);
  };
  refresh(true);
  const choose = (chosen) => {
    minutes = chosen;
    draw();
  };
  const ranges = h("div", { class: "row" }, rangeButtons(minutes, choose), why);
  return h("div", { class: "stack" }, ranges, graphs, h("details", h("summary", "As a table"), numbers));
}

function describe({ format, values, isCount = false }) {
  const measured = known(values);
  return {
    // The current minute may have no sample yet, and its count is incomplete.
    headline: format(isCount ? (values.at(-2) ?? values.at(-1)) : (values.at(-1) ?? values.at(-2))),
    words: measured.length ? `mean ${format(mean(measured))}, peak ${format(Math.max(...measured))}` : "no data",
  };
}
