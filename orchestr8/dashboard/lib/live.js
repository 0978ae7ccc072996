// Keeps lists up to date: reads each once, follows it on the stream, and draws at most four times a second.

import { api } from "./api.js";
import { interrupted, isPaused, watchConnection } from "./connection.js";
import { listen, want } from "./stream.js";

const PAINT_MS = 250;
const GATHER_MS = 30; // a page asks for its lists one after the other, and each change opens the stream anew
const RETRY_MS = 1_000;
const lists = new Set();
const problemDrawers = new Set();
const unpainted = new Set();
let report = null;
let paintTimer = null, wantTimer = null, paintedAt = 0, isPressed = false;

listen((message) => {
  if (message.leader) sendWants();
  if (message.path) for (const list of lists) if (list.path === message.path) list.take(message);
  if (message.problems) {
    report = message.problems;
    problemDrawers.forEach((draw) => draw());
  }
});
// A button that is replaced between pressing and releasing would not be clicked.
addEventListener("pointerdown", () => (isPressed = true), true);
for (const name of ["pointerup", "pointercancel", "contextmenu", "blur"]) {
  addEventListener(name, () => (isPressed = false));
}
addEventListener("visibilitychange", () => {
  sendWants();
  paintSoon();
});
watchConnection(() => paintSoon());

/** Calls `draw(items)` now and after changes, until `signal` aborts. `failed(error)`: when the right to it is lost. */
export async function follow(path, draw, signal, failed) {
  const list = new List(path, () => signal.aborted || draw(list.sorted()), failed);
  await list.read(signal);
  signal.throwIfAborted();
  lists.add(list);
  signal.addEventListener("abort", () => list.end());
  wantSoon();
  list.draw();
}

/** Calls `draw({problems, total, summary})` as soon as the problems are known, and after changes. */
export function followProblems(draw, signal) {
  return new Promise((drawn) => {
    const paint = () => signal?.aborted || draw(report);
    let changed = () => {
      changed = () => paintSoon(paint);
      paint();
      drawn();
    };
    const drawer = () => changed();
    problemDrawers.add(drawer);
    signal?.addEventListener("abort", () => problemDrawers.delete(drawer));
    if (report) drawer();
  });
}

export function wantSoon() {
  wantTimer ??= setTimeout(sendWants, GATHER_MS);
}

/** Asks for this tab's lists. A hidden tab costs the master nothing, and catches up when it is seen again. */
function sendWants() {
  wantTimer = null;
  const revisions = {};
  for (const { path, revision, isReading } of lists) {
    if (!isReading && !document.hidden) revisions[path] = Math.min(revision, revisions[path] ?? Infinity);
  }
  want(revisions);
}

function paintSoon(draw) {
  if (draw) unpainted.add(draw);
  if (unpainted.size) paintTimer ??= setTimeout(paint, paintedAt + PAINT_MS - performance.now());
}

function paint() {
  paintTimer = null;
  if (isPaused() || document.hidden) return;
  paintedAt = performance.now();
  if (isPressed) return paintSoon();
  for (const draw of [...unpainted]) {
    unpainted.delete(draw);
    draw();
  }
}

class List {
  items = new Map();
  isReading = false;

  constructor(path, draw, failed) {
    Object.assign(this, { path, draw, failed });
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

  take({ after, event: { type, object } }) {
    if (this.isReading) return;
    if (type === "ERROR") return void this.readAgain();
    const revision = Number(object.metadata.resourceVersion);
    if (after > this.revision || revision <= this.revision) return;
    this.revision = revision;
    if (type === "BOOKMARK") return;
    if (type === "DELETED") this.items.delete(keyOf(object));
    else this.items.set(keyOf(object), object);
    paintSoon(this.draw);
  }

  /** Reads the list anew after its watch was refused, most often because the changes since are no longer kept. */
  async readAgain() {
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
    wantSoon();
  }

  end() {
    lists.delete(this);
    interrupted.delete(this);
    wantSoon();
  }
}

function keyOf({ metadata }) {
  return `${metadata.namespace ?? ""} ${metadata.name}`;
}
