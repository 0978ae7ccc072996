// Shows the logs of a pod, a workload or a selector, with filters. The workers do the filtering.

import { empty, failure, field, fill, h, isPaused, notice, quote, status } from "../lib/ui.js";
import { coloured } from "./log_colours.js";
import { followLogs } from "./log_stream.js";

const LINES = 5_000;
const LINE_CHARS = 10_000;
const NOTES = 5;
const PAINT_MS = 250;
const DOWNLOAD_MS = 60_000; // how long the browser may take to start reading the file
const TYPING_MS = 300;
const LEVELS = {
  "": "Any",
  debug: "Debug and above",
  info: "Info and above",
  warn: "Warnings and errors",
  error: "Errors",
};
const SINCE = {
  "": "Any time",
  300: "5 minutes",
  3600: "1 hour",
  21600: "6 hours",
  86400: "24 hours",
  259200: "3 days",
  604800: "7 days",
};
const STATES = {
  reading: ["busy", "reading"],
  live: ["ok", "following"],
  broken: ["bad", "interrupted, reconnecting"],
  end: ["idle", "not following"],
  paused: ["idle", "paused"],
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
    { showsPod: !pod, showsContainer: containers.length !== 1 },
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
      namespace,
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

/** Keeps the most recent lines, and renders new ones at most four times a second. */
class Lines {
  box = h("div", {
    class: "log merged",
    role: "log",
    "aria-live": "off",
    "aria-label": "Log lines",
    tabindex: 0,
  });
  state = h("span");
  count = h("span", { class: "muted" });
  newest = h(
    "button",
    { type: "button", hidden: true, onclick: () => this.box.scrollTo(0, this.box.scrollHeight) },
    "Jump to latest",
  );
  download = h("button", { type: "button", hidden: true, onclick: () => this.saveFile() }, "Download");
  messages = h("div", { class: "stack" });
  element = h(
    "div",
    { class: "stack" },
    this.box,
    h("div", { class: "row log-state" }, this.state, this.count, this.download, this.newest),
    this.messages,
  );
  /** @type {number | null} */
  timer = null;
  /** A key of STATES. */
  name = "reading";
  /** @type {ApiObject[]} Lines that were received but are not rendered yet. */
  waiting = [];
  shown = 0;
  notes = new Map();
  sources = new Map();
  /** @type {Error | null} */
  error = null;

  constructor(columns, filename, signal) {
    this.filename = filename;
    this.columns = columns;
    this.signal = signal;
    this.box.addEventListener("scroll", () => {
      this.newest.hidden = this.box.scrollHeight - this.box.scrollTop - this.box.clientHeight < 8;
    });
    // The box gets its size only when it is attached to the page, or when its tab is selected again.
    new ResizeObserver(() => this.newest.hidden && this.box.scrollTo(0, this.box.scrollHeight)).observe(this.box);
  }

  handleEvent(event) {
    if (event.type === "begin") {
      Object.assign(this, {
        name: "reading",
        waiting: [],
        shown: 0,
        notes: new Map(),
        sources: new Map(),
        error: null,
      });
    } else if (event.type === "line") {
      if (this.waiting.push(event) >= 2 * LINES) this.waiting.splice(0, LINES);
    } else if (event.type === "source") {
      keepLast(this.sources, `${event.pod}/${event.container}`, event, LINES);
    } else if (event.type === "note") {
      keepLast(this.notes, event.node || event.message, event, NOTES);
    } else {
      Object.assign(this, { name: event.type, error: event.error });
    }
    this.paintSoon();
  }

  paintSoon() {
    this.timer ??= setTimeout(() => this.signal.aborted || this.paint(), PAINT_MS);
  }

  paint() {
    this.timer = null;
    const waits = isPaused() && this.shown > 0; // A search that starts during a pause still shows its first lines.
    fill(this.state, status(...STATES[waits ? "paused" : this.name]));
    if (waits || document.hidden) return this.paintSoon();
    if (this.name !== "reading") this.paintLines(); // during the initial read, newer lines would evict these
    const notes = [...this.notes.values()].map(({ code, message }) => notice(code ? "warn" : "idle", message));
    fill(this.messages, notes);
  }

  paintLines() {
    const { box, shown } = this;
    const added = this.waiting.splice(0).slice(-LINES);
    const follows = this.newest.hidden || !shown;
    if (!shown) box.replaceChildren();
    for (let surplus = shown + added.length - LINES; surplus > 0; surplus--) box.firstChild?.remove();
    box.append(...added.map((line) => this.row(line)));
    this.shown = Math.min(LINES, shown + added.length);
    this.download.hidden = !this.shown;
    if (!this.shown)
      box.append(
        this.error ? failure(this.error) : empty(this.sources.size ? "No log lines." : "No container has logs."),
      );
    if (follows) box.scrollTo(0, box.scrollHeight);
    const counted = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
    fill(
      this.count,
      `${this.shown === LINES ? "the last " : ""}${counted(this.shown, "line")} from ${counted(this.sources.size, "container")}`,
    );
    if (this.error && this.shown) this.notes.set("", { code: "Error", message: this.error.message });
  }

  /** Saves the displayed lines with full timestamps. Control characters stay escaped, so the file is safe to print. */
  saveFile() {
    const lines = [...this.box.querySelectorAll("time")].map(
      (time) => `${time.dateTime} ${time.parentElement?.textContent.slice(time.textContent.length)}\n`,
    );
    const url = URL.createObjectURL(new Blob(lines, { type: "text/plain" }));
    h("a", { href: url, download: this.filename }).click();
    setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_MS);
  }

  /** @param {ApiObject} line */
  row({ time, pod, container, level, text }) {
    const date = new Date(time);
    const { showsPod, showsContainer } = this.columns;
    const isDeleted = this.sources.get(`${pod}/${container}`)?.deleted;
    const name =
      [showsPod && pod, showsContainer && container].filter(Boolean).join("/") + (isDeleted ? " (deleted)" : "");
    const cut =
      text.length > LINE_CHARS && h("i", { class: "muted" }, ` … ${text.length - LINE_CHARS} more characters`);
    return h(
      "div",
      { class: level || null },
      h("time", { datetime: time, title: time }, clock(date), " "),
      name && h("b", { class: `ansi-${colourOf(pod)}` }, name, " "),
      h("span", coloured(text.slice(0, LINE_CHARS).replace(/\r$/, "").toWellFormed()), cut),
    );
  }
}

const TIME = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });

function clock(date) {
  if (Number.isNaN(date.getTime())) return "unknown";
  return `${date.toDateString() === new Date().toDateString() ? "" : `${DAY.format(date)} `}${TIME.format(date)}`;
}

/** Returns green, blue, magenta or cyan. Red and yellow are reserved for errors and warnings. */
function colourOf(name) {
  return [2, 4, 5, 6][[...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 4];
}

function keepLast(map, key, value, limit) {
  map.set(key, value);
  if (map.size > limit) map.delete(map.keys().next().value);
}
