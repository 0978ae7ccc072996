// Draws a series over time, as a graph or as a table. A null value means unknown. It leaves a gap, and is never zero.

import { fill, h, svg } from "../lib/ui.js";

export const RANGES = { 60: "1 hour", 360: "6 hours", 1440: "24 hours" };
export const TABLE_ROWS = 12;
const HEIGHT = 100;
const BAR_WIDTH = 0.72;
const LABEL_SHARE = 0.24; // the width of a mark's label, as in style.css
const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });
const DAY_AND_CLOCK = new Intl.DateTimeFormat("en-GB", { weekday: "short", hour: "2-digit", minute: "2-digit" });

export const known = (values) => values.filter((value) => value !== null);
export const sum = (values) => values.reduce((total, value) => total + value, 0);
export const mean = (values) => sum(values) / values.length;
export const timeFormat = (minutes) => (minutes > 720 ? DAY_AND_CLOCK : CLOCK);

export function latency(seconds) {
  if (seconds === null || seconds === undefined) return "unknown";
  return seconds >= 1 ? `${Number(seconds.toFixed(1))} s` : `${Number((1000 * seconds).toPrecision(2))} ms`;
}

/** Returns a button for each of RANGES. `choose` gets the minutes. */
export function rangeButtons(minutes, choose) {
  const buttons = Object.entries(RANGES).map(([value, text]) => {
    const onclick = () => {
      for (const each of buttons) each.ariaPressed = String(each.value === value);
      choose(Number(value));
    };
    return h("button", { type: "button", value, "aria-pressed": Number(value) === minutes, onclick }, text);
  });
  return h("div", { class: "ranges", role: "group", "aria-label": "Time range" }, buttons);
}

/**
 * Returns the graph of one series. `timeOf(index)` names the time of a value.
 * @param {GraphSeries} series
 * @param {(index: number) => string} timeOf
 * @param {{share: number, label?: string}[]} marks Lines at a share of the width, from left to right.
 */
export function graph({ title, format, values, capacity, headline, words, tone, hasBars }, timeOf, marks) {
  const peak = Math.max(0, ...known(values));
  const top = Math.max(capacity ?? (hasBars ? Math.ceil(1.25 * peak) : 1.25 * peak), peak);
  const indexAt = (share) => Math.min(values.length - 1, Math.floor(share * values.length));
  const readout = h("span", { class: "muted" }, words);
  const cursor = h("span", { class: "cursor", hidden: true });
  const onpointermove = ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    const share = Math.min(1, Math.max(0, (clientX - left) / width));
    const index = indexAt(share);
    const labels = marks.flatMap((each) => (each.label && indexAt(each.share) === index ? `, ${each.label}` : []));
    [cursor.hidden, cursor.style.left] = [false, `${100 * share}%`];
    if (values.length) fill(readout, `${timeOf(index)}: ${format(values[index])}`, labels);
  };
  const onpointerleave = () => {
    cursor.hidden = true;
    fill(readout, words);
  };
  const image = picture(values, top, { role: "img", "aria-label": `${title}: ${words}` }, { hasBars });
  const plot = h("div", { class: "plot", onpointermove, onpointerleave }, image, markLines(marks), cursor);
  const ticks = [0, 0.5, 1].map((share) =>
    h("span", values.length ? timeOf(Math.round(share * (values.length - 1))) : ""),
  );
  const head = h("figcaption", h("span", title), h("strong", headline), readout);
  const scale = h("div", { class: "axis", "aria-hidden": "true" }, top ? format(top) : "");
  const axis = h("div", { class: "axis", "aria-hidden": "true" }, ticks);
  return h("figure", { class: `graph ${tone ?? ""}`, "aria-label": title }, head, scale, plot, axis);
}

/** A label stands to the right of its line, or to the left if it is near the edge. Newer labels displace older ones. */
function markLines(marks) {
  let free = 1;
  return marks
    .toReversed()
    .map(({ share, label }) => {
      const isBefore = share + LABEL_SHARE > free;
      const fits = label && (!isBefore || (share <= free && share >= LABEL_SHARE));
      if (fits) free = isBefore ? share - LABEL_SHARE : share;
      const place = isBefore ? { right: `${100 * (1 - share)}%` } : { left: `${100 * share}%` };
      return [
        h("span", { class: "mark", style: { left: `${100 * share}%` } }),
        fits && h("span", { class: "mark-label", style: place, "aria-hidden": "true" }, label),
      ];
    })
    .toReversed();
}

/** Returns the values as an image, scaled from zero to `top`. */
export function picture(values, top, attributes, { hasBars = false } = {}) {
  const points = values.map((value, x) => (value === null ? null : [x, HEIGHT * (1 - value / (top || 1))]));
  const viewBox = `-0.5 0 ${Math.max(1, values.length)} ${HEIGHT}`;
  return svg("svg", { viewBox, preserveAspectRatio: "none", ...attributes }, hasBars ? bars(points) : lines(points));
}

function bars(points) {
  // A single request beside thousands must still be visible.
  const bar = ([x, y]) =>
    `M${x - BAR_WIDTH / 2} ${HEIGHT}V${Math.min(y, HEIGHT - 2).toFixed(1)}h${BAR_WIDTH}V${HEIGHT}Z`;
  const d = known(points).flatMap((each) => (each[1] < HEIGHT ? bar(each) : []));
  return svg("path", { class: "bars", d: d.join("") });
}

function lines(points) {
  /** @type {[x: number, y: number][][]} */
  const runs = [[]]; // runs of consecutive known values
  for (const point of points) {
    if (point === null) runs.push([]);
    else runs[runs.length - 1].push(point);
  }
  const drawn = runs.filter((run) => run.length);
  // A run spans from the start of its first interval to the end of its last, so that a single value is visible.
  const edges = (run) => [[run[0][0] - 0.5, run[0][1]], ...run, [run.at(-1)[0] + 0.5, run.at(-1)[1]]];
  const outline = (run) =>
    edges(run)
      .map(([x, y]) => `${x} ${y.toFixed(1)}`)
      .join("L");
  const area = (run) => `M${run[0][0] - 0.5} ${HEIGHT}L${outline(run)}V${HEIGHT}Z`;
  return [
    svg("path", { class: "area", d: drawn.map(area).join("") }),
    svg("path", { class: "line", d: drawn.map((run) => `M${outline(run)}`).join("") }),
  ];
}

/** Returns series of the same length, a multiple of TABLE_ROWS, as a table with the newest row first. */
export function asTable(shown, timeOf) {
  const count = shown[0].values.length;
  const size = count / TABLE_ROWS;
  const cell = ({ values, format, hasBars }, from) => {
    const measured = known(values.slice(from, from + size));
    if (!measured.length) return h("td", "unknown");
    return h("td", hasBars ? sum(measured) : `${format(mean(measured))} / ${format(Math.max(...measured))}`);
  };
  const starts = Array.from({ length: count ? TABLE_ROWS : 0 }, (_, row) => count - size * (row + 1));
  const titles = ["From", ...shown.map(({ title, hasBars }) => (hasBars ? title : `${title}, mean / peak`))];
  const head = h(
    "tr",
    titles.map((title) => h("th", { scope: "col" }, title)),
  );
  const rows = starts.map((from) =>
    h(
      "tr",
      h("td", timeOf(from)),
      shown.map((series) => cell(series, from)),
    ),
  );
  return h("table", { class: "numbers", "aria-label": "Usage over time" }, h("thead", head), h("tbody", rows));
}
