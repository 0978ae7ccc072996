// Maintains the browser's single live stream (see live.py). The tab that holds a lock reads it and broadcasts it.
//
// Browsers open at most six connections per host, so one stream per tab would block the seventh tab. The messages are:
//   to the leader   {want: {path: revision}, tab}
//   to all tabs     {leader}  {pulse}  {problems}  {broken}  {path, after, event}
// `after` is the revision that precedes the event. A tab that is further behind waits until the stream replays it.

import { api } from "./api.js";

const SILENCE_MS = 8_000;
const RETRY_MS = [100, 500, 1_000, 2_000];
const channel = new BroadcastChannel("orchestr8");
const me = crypto.randomUUID();
const listeners = [];

export function listen(listener) {
  listeners.push(listener);
}

/** Sends the leader the complete set of lists that this tab watches. */
export function want(revisions) {
  post({ want: revisions, tab: me });
}

export async function joinStream() {
  channel.onmessage = ({ data }) => deliver(data);
  const forever = new Promise(() => {});
  // This lock is released when the tab closes, which tells the leader to drop the tab's watches.
  await new Promise((held) =>
    navigator.locks.request(me, () => {
      held(undefined);
      return forever;
    }),
  );
  navigator.locks.request("orchestr8.stream", () => new Leader().run());
}

function post(message) {
  channel.postMessage(message);
  deliver(message);
}

function deliver(message) {
  for (const listener of listeners) listener(message);
}

class Leader {
  tabs = new Map(); // the paths that each tab watches
  positions = new Map(); // the last revision broadcast for each path
  latest = {}; // the last pulse and problems, for new tabs
  opened = new AbortController();

  async run() {
    listen((message) => message.want && this.subscribe(message.tab, message.want));
    post({ leader: true });
    for (let failures = 0; ; ) {
      this.opened = new AbortController();
      const startedAt = Date.now();
      await this.read().catch(() => {}); // the header reports any failure, and the loop reconnects
      if (this.opened.signal.reason === "changed") continue;
      if (Date.now() - startedAt > SILENCE_MS) failures = 0;
      if (failures) post({ broken: true });
      await new Promise((done) => setTimeout(done, RETRY_MS[failures++] ?? RETRY_MS.at(-1)));
    }
  }

  subscribe(tab, revisions) {
    if (!this.tabs.has(tab)) {
      navigator.locks.request(tab, () => {
        this.subscribe(tab, {}); // the lock was released, so the tab has closed
        this.tabs.delete(tab);
      });
      post(this.latest);
    }
    this.tabs.set(tab, Object.keys(revisions));
    const wanted = new Set([...this.tabs.values()].flat());
    const unwanted = [...this.positions.keys()].filter((path) => !wanted.has(path));
    const behind = Object.entries(revisions).filter(([path, revision]) => !(this.positions.get(path) <= revision));
    for (const path of unwanted) this.positions.delete(path);
    for (const [path, revision] of behind) this.positions.set(path, revision);
    if (unwanted.length || behind.length) this.opened.abort("changed");
  }

  async read() {
    const opened = this.opened;
    const paths = [...this.positions.keys()];
    const from = (path) => `${path}${path.includes("?") ? "&" : "?"}resourceVersion=${this.positions.get(path)}`;
    const query = new URLSearchParams(paths.map((path) => ["watch", from(path)]));
    let name;
    let receivedAt = Date.now();
    const watchdog = setInterval(() => Date.now() - receivedAt > SILENCE_MS && opened.abort(), 1_000);
    try {
      for await (const line of api.lines(`/orchestr8/v1/live?${query}`, { signal: opened.signal })) {
        if (opened.signal.aborted) return;
        receivedAt = Date.now();
        if (line.startsWith("event: ")) name = line.slice(7);
        else if (line.startsWith("data: ")) this.broadcast(name, JSON.parse(line.slice(6)), paths);
      }
    } finally {
      clearInterval(watchdog);
    }
  }

  broadcast(name, data, paths) {
    if (name !== "watch") {
      this.latest[name] = { ...data, receivedAt: Date.now() };
      return post({ [name]: this.latest[name] });
    }
    const path = paths[data.index];
    const after = this.positions.get(path);
    if (data.event.type === "ERROR") this.positions.delete(path);
    else this.positions.set(path, Number(data.event.object.metadata.resourceVersion));
    post({ path, after, event: data.event });
  }
}
