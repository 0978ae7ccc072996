// Keeps lists up to date: reads each list once, watches it on the live stream, and redraws at most four times a second.

import { api } from "./api.js";
import { interrupted, isPaused, watchConnection } from "./connection.js";
import { isPressed } from "./pointer.js";
import { listen, want } from "./stream.js";

const PAINT_MS = 250;
const GATHER_MS = 30; // batches a page's watches, because each change to them reopens the stream
const RETRY_MS = 1_000;
const lists = new Set();
const problemDrawers = new Set();
const unpainted = new Set();
let report = null;
/** @type {number | null} */
let paintTimer = null;
/** @type {number | null} */
let subscribeTimer = null;
let paintedAt = 0;

listen((message) => {
  if (message.leader) sendSubscriptions();
  if (message.path) for (const list of lists) if (list.path === message.path) list.handleEvent(message);
  if (message.problems) {
    report = message.problems;
    for (const draw of problemDrawers) draw();
  }
});
addEventListener("visibilitychange", () => {
  sendSubscriptions();
  paintSoon();
});
watchConnection(() => paintSoon());

/** Calls `draw(items)` now and after each change, until `signal` aborts. Calls `failed(error)` if access is lost. */
export async function follow(path, draw, signal, failed) {
  const list = new List(path, () => signal.aborted || draw(list.sorted()), failed);
  await list.read(signal);
  signal.throwIfAborted();
  lists.add(list);
  signal.addEventListener("abort", () => list.end());
  subscribeSoon();
  list.draw();
}

/** Calls `draw({problems, total, summary})` as soon as the problems are known, and after each change. */
export function followProblems(draw, signal) {
  return new Promise((drawn) => {
    const paint = () => signal?.aborted || draw(report);
    let changed = () => {
      changed = () => paintSoon(paint);
      paint();
      drawn(undefined);
    };
    const drawer = () => changed();
    problemDrawers.add(drawer);
    signal?.addEventListener("abort", () => problemDrawers.delete(drawer));
    if (report) drawer();
  });
}

export function subscribeSoon() {
  if (subscribeTimer === null) subscribeTimer = setTimeout(sendSubscriptions, GATHER_MS);
}

/** Subscribes to this tab's lists. A hidden tab subscribes to nothing, and catches up when it becomes visible. */
function sendSubscriptions() {
  subscribeTimer = null;
  const revisions = {};
  for (const { path, revision, isReading } of lists) {
    if (!isReading && !document.hidden) revisions[path] = Math.min(revision, revisions[path] ?? Infinity);
  }
  want(revisions);
}

function paintSoon(draw) {
  if (draw) unpainted.add(draw);
  if (unpainted.size && paintTimer === null) paintTimer = setTimeout(paint, paintedAt + PAINT_MS - performance.now());
}

function paint() {
  paintTimer = null;
  if (isPaused() || document.hidden) return;
  paintedAt = performance.now();
  if (isPressed()) return paintSoon();
  for (const draw of [...unpainted]) {
    unpainted.delete(draw);
    draw();
  }
}

class List {
  items = new Map();
  revision = 0;
  isReading = false;

  constructor(path, draw, failed) {
    this.path = path;
    this.draw = draw;
    this.failed = failed;
  }

  async read(signal) {
    const { items, metadata, kind, apiVersion } = await api.get(this.path, { signal });
    const type = { kind: kind.replace(/List$/, ""), apiVersion };
    this.items = new Map(items.map((item) => [keyOf(item), Object.assign(item, type)]));
    this.revision = Number(metadata.resourceVersion);
  }

  sorted() {
    return [...this.items.keys()].sort().map((key) => this.items.get(key));
  }

  handleEvent({ after, event: { type, object } }) {
    if (this.isReading) return;
    if (type === "ERROR") return void this.relist();
    const revision = Number(object.metadata.resourceVersion);
    if (after > this.revision || revision <= this.revision) return;
    this.revision = revision;
    if (type === "BOOKMARK") return;
    if (type === "DELETED") this.items.delete(keyOf(object));
    else this.items.set(keyOf(object), object);
    paintSoon(this.draw);
  }

  /** Lists again after the watch failed, usually because its resourceVersion has expired. */
  async relist() {
    this.isReading = true;
    interrupted.set(this, Date.now());
    while (this.isReading && lists.has(this)) {
      await new Promise((done) => setTimeout(done, RETRY_MS));
      try {
        await this.read();
        this.isReading = false;
        paintSoon(this.draw);
      } catch (error) {
        if (lists.has(this) && (error.status === 403 || error.status === 404)) {
          this.end();
          this.failed(error);
        }
      }
    }
    interrupted.delete(this);
    subscribeSoon();
  }

  end() {
    lists.delete(this);
    interrupted.delete(this);
    subscribeSoon();
  }
}

function keyOf({ metadata }) {
  return `${metadata.namespace ?? ""} ${metadata.name}`;
}
