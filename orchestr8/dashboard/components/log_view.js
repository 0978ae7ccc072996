// Shows the logs of a pod, a workload or a selector, with filters. The workers do the filtering.

import { field, h, quote } from "../lib/ui.js";
import { coloured } from "./log_colours.js";
import { counted, LINES, Lines } from "./log_lines.js";
import { followLogs } from "./log_stream.js";

const LINE_CHARS = 10_000;
export const TYPING_MS = 300;
const LEVELS = {
  "": "Any",
  debug: "Debug and above",
  info: "Info and above",
  warn: "Warnings and errors",
  error: "Errors",
};
export const SINCE = {
  "": "Any time",
  300: "5 minutes",
  3600: "1 hour",
  21600: "6 hours",
  86400: "24 hours",
  259200: "3 days",
  604800: "7 days",
};

/**
 * Returns the log view for a `pod`, a `workload` ("Deployment/web"), a `selector`, or else the whole namespace.
 * `chosen` has the initial filters, and `changed(filters)` is called when they change. `containers` lists the container
 * names to choose from.
 * @param {LogTarget & {
 *   containers?: string[],
 *   signal: AbortSignal,
 *   chosen?: Record<string, string>,
 *   changed?: (filters: Record<string, string>) => void,
 * }} options
 */
export function logView({ namespace, pod, workload, selector, containers = [], signal, chosen = {}, changed }) {
  const options = (names) => Object.entries(names).map(([value, text]) => h("option", { value }, text));
  const select = (names, value) => h("select", { value: value in names ? value : "", onchange: start }, options(names));
  const check = (checked) => h("input", { type: "checkbox", checked: Boolean(checked), onchange: start });
  const names = { "": "All", ...Object.fromEntries(containers.map((name) => [name, name])) };
  let typing;
  let reading;
  const oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(start, TYPING_MS);
  };
  const inputs = {
    match: h("input", { type: "search", value: chosen.match ?? "", maxlength: 1_000, oninput }),
    level: select(LEVELS, chosen.level),
    since: select(SINCE, chosen.since),
    container: select(names, chosen.container),
    previous: check(chosen.previous),
    deleted: check(chosen.deleted),
  };
  const lines = new Lines(
    lineFormat({ showsPod: !pod, showsContainer: containers.length !== 1 }),
    `${(pod ?? workload ?? namespace).replace("/", "-")}.log`,
    signal,
  );

  function start() {
    if (signal.aborted) return;
    const readValue = (input) => (input.type === "checkbox" ? (input.checked ? "true" : "") : input.value);
    const filters = Object.fromEntries(Object.entries(inputs).map(([name, input]) => [name, readValue(input)]));
    const { since, ...query } = filters;
    Object.assign(query, { pod, workload, selector, sinceSeconds: since, allContainers: !filters.container });
    reading?.abort();
    reading = new AbortController();
    lines.handleEvent({ type: "begin" });
    followLogs(
      [namespace],
      { ...query, tailShared: LINES },
      (event) => lines.handleEvent(event),
      AbortSignal.any([signal, reading.signal]),
    );
    changed?.(filters);
  }

  start();
  const filters = h(
    "div",
    { class: "log-filters" },
    field("Search", inputs.match),
    field("Level", inputs.level),
    field("Since", inputs.since),
    containers.length > 1 && field("Container", inputs.container),
    field("Previous run", inputs.previous),
    field(pod ? "Include if deleted" : "Include deleted pods", inputs.deleted),
  );
  return h("div", { class: "stack" }, filters, lines.element);
}

/**
 * Returns the equivalent command line.
 * @param {LogTarget} target
 * @param {Record<string, string>} filters
 */
export function logsCommand(
  { namespace, pod, workload, selector },
  { match, level, since, container, previous, deleted },
) {
  const podArguments = pod || workload ? quote(pod ?? workload) : `-l ${quote(selector ?? "")}`;
  const options = [
    container ? `-c ${quote(container)}` : "--all-containers",
    previous ? "--previous" : "-f",
    match && `--grep ${quote(match)}`,
    level && `--level ${level}`,
    since && `--since ${Number(since) / 60}m`,
    deleted && "--deleted",
  ];
  const filterOptions = options.filter(Boolean).join(" ");
  return `orchestr8 logs ${podArguments} -n ${quote(namespace)} ${filterOptions}`;
}

const lineFormat = ({ showsPod, showsContainer }) => ({
  /** @param {ApiObject} line */
  row({ pod, container, level, text }, sources) {
    const isDeleted = sources.get(`${pod}/${container}`)?.deleted;
    const name =
      [showsPod && pod, showsContainer && container].filter(Boolean).join("/") + (isDeleted ? " (deleted)" : "");
    const cut =
      text.length > LINE_CHARS && h("i", { class: "muted" }, ` … ${text.length - LINE_CHARS} more characters`);
    const content = [
      name && h("b", { class: `ansi-${colourOf(pod)}` }, name, " "),
      h("span", coloured(text.slice(0, LINE_CHARS).replace(/\r$/, "").toWellFormed()), cut),
    ];
    return { level, content };
  },
  summary: (count, sources) => `${counted(count, "line")} from ${counted(sources, "container")}`,
  none: (sources) => (sources ? "No log lines." : "No container has logs."),
});

/** Returns green, blue, magenta or cyan. Red and yellow are reserved for errors and warnings. */
function colourOf(name) {
  return [2, 4, 5, 6][[...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 4];
}
