// Keeps the most recent lines of a log stream, and renders new ones at most four times a second.

import { empty, failure, fill, h, isPaused, notice, status } from "../lib/ui.js";

export const LINES = 5_000;
const NOTES = 5;
const PAINT_MS = 250;
const DOWNLOAD_MS = 60_000; // how long the browser may take to start reading the file
const STATES = {
  reading: ["busy", "reading"],
  live: ["ok", "following"],
  broken: ["bad", "interrupted, reconnecting"],
  end: ["idle", "not following"],
  paused: ["idle", "paused"],
};

export const counted = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;

export class Lines {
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

  /**
   * @param {object} format
   * @param {(line: ApiObject, sources: Map<string, ApiObject>) => {level?: string, content: unknown}} format.row
   * @param {(count: number, sources: number) => string} format.summary Describes how many lines are shown.
   * @param {(sources: number) => string} format.none
   */
  constructor(format, filename, signal) {
    this.filename = filename;
    this.format = format;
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
    } else if (["line", "request"].includes(event.type)) {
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
    if (!this.shown) box.append(this.error ? failure(this.error) : empty(this.format.none(this.sources.size)));
    if (follows) box.scrollTo(0, box.scrollHeight);
    fill(this.count, this.shown === LINES && "the last ", this.format.summary(this.shown, this.sources.size));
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
  row(line) {
    const [{ time }, { level, content }] = [line, this.format.row(line, this.sources)];
    return h(
      "div",
      { class: level || null },
      h("time", { datetime: time, title: time }, clock(new Date(time)), " "),
      content,
    );
  }
}

const TIME = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });

function clock(date) {
  if (Number.isNaN(date.getTime())) return "unknown";
  return `${date.toDateString() === new Date().toDateString() ? "" : `${DAY.format(date)} `}${TIME.format(date)}`;
}

function keepLast(map, key, value, limit) {
  map.set(key, value);
  if (map.size > limit) map.delete(map.keys().next().value);
}
