// Keeps the one live stream of a browser (live.py). The tab that holds a lock reads it, and passes it on to all.
//
// Browsers open six connections to a host and no more, so a stream for each tab would lock the seventh out.
//   to the leader   {want: {path: revision}, tab}
//   to all tabs     {leader}  {pulse}  {problems}  {broken}  {path, after, event}
// `after` is the revision that the event follows: a tab that has less than that waits until the stream repeats it.

import { api } from "./api.js";

const SILENCE_MS = 8_000;
const RETRY_MS = [100, 500, 1_000, 2_000];
const channel = new BroadcastChannel("orchestr8");
const me = crypto.randomUUID();
const listeners = [];

export function listen(listener) {
  listeners.push(listener);
}

/** Tells the leader all that this tab follows. */
export function want(revisions) {
  post({ want: revisions, tab: me });
}

export async function joinStream() {
  channel.onmessage = ({ data }) => deliver(data);
  const forEver = new Promise(() => {});
  await new Promise((held) => navigator.locks.request(me, () => (held(), forEver))); // freed when this tab ends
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
  tabs = new Map(); // the paths of each tab
  positions = new Map(); // the revision up to which each path was passed on
  latest = {}; // what a new tab must be told
  opened = new AbortController();

  async run() {
    listen((message) => message.want && this.take(message.tab, message.want));
    post({ leader: true });
    for (let failures = 0; ; ) {
      this.opened = new AbortController();
      const began = Date.now();
      await this.read().catch(() => {}); // whatever ended it, the header says so and it is opened again
      if (this.opened.signal.reason === "changed") continue;
      if (Date.now() - began > SILENCE_MS) failures = 0;
      if (failures) post({ broken: true });
      await new Promise((done) => setTimeout(done, RETRY_MS[failures++] ?? RETRY_MS.at(-1)));
    }
  }

  take(tab, revisions) {
    if (!this.tabs.has(tab)) {
      navigator.locks.request(tab, () => {
        this.take(tab, {}); // the lock is free: that tab has ended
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
    let name, heard = Date.now();
    const watchdog = setInterval(() => Date.now() - heard > SILENCE_MS && opened.abort(), 1_000);
    try {
      for await (const line of api.lines(`/orchestr8/v1/live?${query}`, { signal: opened.signal })) {
        if (opened.signal.aborted) return;
        heard = Date.now();
        if (line.startsWith("event: ")) name = line.slice(7);
        else if (line.startsWith("data: ")) this.pass(name, JSON.parse(line.slice(6)), paths);
      }
    } finally {
      clearInterval(watchdog);
    }
  }

  pass(name, data, paths) {
    if (name !== "watch") {
      this.latest[name] = { ...data, heardAt: Date.now() };
      return post({ [name]: this.latest[name] });
    }
    const path = paths[data.index];
    const after = this.positions.get(path);
    if (data.event.type === "ERROR") this.positions.delete(path);
    else this.positions.set(path, Number(data.event.object.metadata.resourceVersion));
    post({ path, after, event: data.event });
  }
}
