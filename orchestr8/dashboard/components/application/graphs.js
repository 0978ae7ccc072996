// The graphs of an application's Overview (master/hosts/application_usage.py), with a line at each release.

import { errorText } from "../../lib/error_text.js";
import { api, bytes, empty, fill, h, may, notice, now } from "../../lib/ui.js";
import { asTable, graph, known, latency, mean, RANGES, rangeButtons, TABLE_ROWS, timeFormat } from "../graph.js";

const REFRESH_SECONDS = 20; // each request contacts the nodes
const STEP_MINUTES = { 60: 1, 360: 5, 1440: 15 };
const RELEASES_NAMED = 5;
const IDLE_CORES = 0.01; // the smallest scale, so that an idle application does not look busy
const COUNT = new Intl.NumberFormat("en-GB");
const CORE_SHARE = new Intl.NumberFormat("en-GB", { style: "percent", maximumFractionDigits: 1 });
const SHARE = new Intl.NumberFormat("en-GB", { style: "percent", maximumSignificantDigits: 2 });

/**
 * Returns the card at once, because an unresponsive node delays the figures by seconds.
 * @param {Page} page
 */
export function applicationGraphs(app, page) {
  const { namespace, name } = app.metadata;
  const address = `/orchestr8/v1/app-usage/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;
  const ageMinutes = (now() - Date.parse(app.createdAt)) / 60_000;
  let minutes = Number(Object.keys(RANGES).find((each) => ageMinutes < Number(each)) ?? 1440);
  let newest = 0;
  const [graphs, notes] = [h("div", { class: "graphs" }, empty("Loading…")), h("p", { class: "muted" })];
  const [warning, numbers] = [h("div"), h("div", { class: "scroller", tabindex: 0 })];
  const draw = (usage) => {
    const { series, timeOf, marks } = layOut(app, usage, RANGES[minutes]);
    const named = marks.slice(-RELEASES_NAMED).map(({ version, time }) => `${version} at ${time}`);
    const earlier = marks.length > RELEASES_NAMED ? `${marks.length - RELEASES_NAMED} earlier ones; ` : "";
    fill(
      graphs,
      series.map((each) => graph(each, timeOf, marks)),
    );
    fill(numbers, asTable(series, timeOf));
    fill(
      notes,
      marks.length ? `Dashed lines mark releases: ${earlier}${named.join("; ")}.` : "No release in this time.",
    );
    fill(
      warning,
      usage.missing.length > 0 && notice("warn", `The figures are incomplete: ${usage.missing.join("; ")}.`),
    );
  };
  async function refresh() {
    const turn = ++newest;
    if (!(await may({ verb: "list", group: "metrics.k8s.io", resource: "pods", namespace })))
      return fill(graphs, empty(`Your role does not include the metrics of ${namespace}.`));
    const query = new URLSearchParams({ minutes: String(minutes), step: STEP_MINUTES[minutes] });
    const usage = await api.get(`${address}?${query}`, { signal: page.signal }).catch((error) => error);
    if (turn !== newest || page.signal.aborted) return;
    if (!(usage instanceof Error)) return draw(usage);
    graphs.querySelector(".empty")?.remove();
    fill(warning, notice("warn", `The figures are not up to date: ${errorText(usage.message)}`));
  }
  const choose = (chosen) => {
    minutes = chosen;
    refresh();
  };
  const card = h(
    "section",
    { class: "card usage", "aria-label": "Traffic and usage" },
    h("div", { class: "row card-head" }, h("h2", "Traffic and usage"), rangeButtons(minutes, choose)),
    warning,
    graphs,
    h("div", { class: "row card-foot" }, notes, h("details", h("summary", "As a table"), numbers)),
  );
  page.every(REFRESH_SECONDS, () => (card.isConnected || !newest) && refresh());
  // A release gets its line at once.
  const releaseKey = () => `${app.status.version} ${app.status.currentRelease?.phase}`;
  let drawnFor = releaseKey();
  app.watch(() => {
    if (drawnFor !== releaseKey()) refresh();
    drawnFor = releaseKey();
  });
  return card;
}

/** If the application is younger than the range, its data still fills the width, and the axis shows where it starts. */
function layOut(app, usage, range) {
  const { start, stepSeconds, requests, memoryBytes, diskBytes, releases } = usage;
  const pointOf = (time) => (Date.parse(time) / 1000 - start) / stepSeconds;
  const firstUsed = requests.findIndex((each, point) => each > 0 || (memoryBytes[point] ?? diskBytes[point]) !== null);
  const first = Math.max(0, Math.min(firstUsed < 0 ? Infinity : firstUsed, Math.floor(pointOf(app.createdAt))));
  const count = TABLE_ROWS * Math.max(1, Math.ceil((requests.length - first) / TABLE_ROWS));
  const [skipped, clock] = [requests.length - count, timeFormat((count * stepSeconds) / 60)];
  const marks = releases.map(({ time, version }) => ({
    share: Math.min(1, (pointOf(time) - skipped) / count),
    version,
    label: version.replace(/^[^\s:]{6,}:(?=\S+$)/, ""), // a long name of the image would hide its tag
    time: clock.format(Date.parse(time)),
  }));
  const hasSite = app.status.urls?.length > 0 || usage.total.requests > 0;
  const series = [...(hasSite ? trafficSeries(usage, range) : []), ...resourceSeries(app, usage)];
  return {
    series: series.map((each) => ({ ...each, values: each.values.slice(-count) })),
    timeOf: (index) => clock.format(1000 * (start + stepSeconds * (skipped + index))),
    marks: marks.filter(({ share }) => share >= 0),
  };
}

/** @returns {GraphSeries[]} */
function trafficSeries({ stepSeconds, requests, errors, p95Seconds, total }, range) {
  const format = (count) =>
    `${COUNT.format(count)} per ${stepSeconds === 60 ? "minute" : `${stepSeconds / 60} minutes`}`;
  const isTimed = total.p95Seconds !== null;
  return [
    {
      title: "Requests",
      values: requests,
      headline: COUNT.format(total.requests),
      words: `in the last ${range.replace(/^1 /, "")}`,
      format,
      hasBars: true,
    },
    {
      title: "Errors",
      values: errors,
      headline: COUNT.format(total.errors),
      words: total.errors
        ? `${SHARE.format(total.errors / total.requests)} got a 5xx status or timed out`
        : "no 5xx status and no timeout",
      format,
      hasBars: true,
      tone: "bad",
    },
    {
      title: "Response time",
      values: p95Seconds,
      headline: isTimed ? latency(total.p95Seconds) : "none",
      words: isTimed ? `for 95% of requests; median ${latency(total.p50Seconds)}` : "no response was timed",
      format: (seconds) => (seconds === null ? "no response" : latency(seconds)),
    },
  ];
}

/** @returns {GraphSeries[]} */
function resourceSeries(app, usage) {
  const describe = (title, name, format, summarize) => ({
    title,
    values: usage[name],
    format,
    headline: format(usage.latest[name]),
    words: known(usage[name]).length ? summarize(known(usage[name])) : "not measured",
  });
  const ofCore = (cores) => (cores === null ? "unknown" : CORE_SHARE.format(cores));
  const growth = (values) => {
    const change = values.at(-1) - values[0];
    return change
      ? `${change > 0 ? "grew" : "shrank"} by ${bytes(Math.abs(change))} in this time`
      : "unchanged in this time";
  };
  const cpu = describe("CPU", "cpuCores", ofCore, (values) => `of one core now; the mean was ${ofCore(mean(values))}`);
  const disk = describe("Disk", "diskBytes", bytes, growth);
  const hasNoDisk = !app.status.claims?.length && !known(usage.diskBytes).length;
  return [
    describe("Memory", "memoryBytes", bytes, (values) => `now; the peak was ${bytes(Math.max(...values))}`),
    { ...cpu, capacity: known(usage.cpuCores).some((each) => each > IDLE_CORES) ? null : IDLE_CORES },
    hasNoDisk ? { ...disk, headline: "none", words: "the application has no volume" } : disk,
  ];
}
