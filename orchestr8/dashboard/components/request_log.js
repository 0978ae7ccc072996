// Shows the requests that the proxies have logged for a workload or a selector (master/logs/requests.py).

import { field, h } from "../lib/ui.js";
import { select } from "./inputs.js";
import { counted, LINES, Lines } from "./log_lines.js";
import { followLogs } from "./log_stream.js";
import { SINCE, TYPING_MS } from "./log_view.js";

const STATUSES = {
  "": "Any",
  "5xx": "5xx (server errors)",
  "4xx": "4xx (client errors)",
  "3xx": "3xx (redirects)",
  "2xx": "2xx (successes)",
};
const DURATIONS = { "": "Any", 100: "Over 100 ms", 1000: "Over 1 s", 10000: "Over 10 s" };
const LEVELS = { 4: "warn", 5: "error" }; // by the first digit of the status

const FORMAT = {
  /** @param {ApiObject} request */
  row({ status, durationMilliseconds, method, host, path, id, weight }) {
    const sample = weight > 1 ? ` (1 of ${weight} like it)` : "";
    const content = [
      h("span", `${status} ${String(durationMilliseconds).padStart(5)} ms ${method} `),
      h("span", host, path.startsWith("/") && path),
      h("span", { class: "muted" }, `${sample} ${id}`),
    ];
    return { level: LEVELS[Math.floor(status / 100)], content };
  },
  summary: (count) => counted(count, "request"),
  none: () => "No matching request was logged.",
};

/**
 * `status` is the initial filter, such as "5xx".
 * @param {LogTarget & {signal: AbortSignal, status?: string | null}} options
 */
export function requestLog({ namespace, workload, selector, signal, status }) {
  const lines = new Lines(FORMAT, "requests.log", signal);
  let typing;
  let reading;
  const oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(start, TYPING_MS);
  };
  const choice = (names) => {
    // Numeric keys come first in an object, but "Any" must lead.
    const element = select(Object.entries(names).toSorted(([a], [b]) => Number(b === "") - Number(a === "")));
    element.onchange = start;
    return element;
  };
  const inputs = {
    match: h("input", { type: "search", maxlength: 1_000, placeholder: "Path, host or request ID", oninput }),
    status: choice(STATUSES),
    slowerThanMilliseconds: choice(DURATIONS),
    sinceSeconds: choice(SINCE),
  };
  if (status && Object.hasOwn(STATUSES, status)) inputs.status.value = status;

  function start() {
    if (signal.aborted) return;
    const filters = Object.fromEntries(Object.entries(inputs).map(([name, input]) => [name, input.value]));
    reading?.abort();
    reading = new AbortController();
    lines.handleEvent({ type: "begin" });
    followLogs(
      [namespace, "requests"],
      { ...filters, workload, selector, tailLines: LINES },
      (event) => lines.handleEvent(event),
      AbortSignal.any([signal, reading.signal]),
    );
  }

  start();
  const filters = h(
    "div",
    { class: "log-filters" },
    field("Search", inputs.match),
    field("Status", inputs.status),
    field("Duration", inputs.slowerThanMilliseconds),
    field("Since", inputs.sinceSeconds),
  );
  return h("div", { class: "stack" }, filters, lines.element);
}
