// Tracks how current the page is: live, stale, or without a quorum.

import { listen } from "./stream.js";
import { duration, setServerTime } from "./time.js";

const STALE_SECONDS = 5;
const watchers = new Set();
/** @type {ApiObject | null} The master's latest heartbeat. */
let pulse = null;
let isBroken = false;
/** @type {number | null} */
let pausedAt = null;
/** @type {number | null} When this tab first asked for the stream. The login before it may take any time. */
let startedAt = null;

/** The lists whose watch is interrupted, each with the time of the interruption. */
export const interrupted = new Map();

listen((message) => {
  if (message.want) startedAt ??= Date.now();
  if (message.pulse) {
    if (Date.now() - message.pulse.receivedAt < 500) setServerTime(message.pulse.time);
    [pulse, isBroken] = [message.pulse, false];
  }
  if (message.broken) isBroken = true;
  if (message.pulse || message.broken) notifyWatchers();
});
setInterval(notifyWatchers, 1_000);

/** Calls `watcher(state)` every second, and whenever the state may have changed. */
export function watchConnection(watcher) {
  watchers.add(watcher);
}

/** Returns whether the master has stopped responding, so that the absence of problems means nothing. */
export const isOutOfContact = () => ["reconnecting", "stale"].includes(connectionState().name);

/** Calls `draw` whenever the contact is lost or regained, until `signal` aborts. */
export function watchContact(signal, draw) {
  let was = isOutOfContact();
  const watcher = () => {
    if (was === isOutOfContact()) return;
    was = !was;
    draw();
  };
  if (signal.aborted) return;
  watchers.add(watcher);
  signal.addEventListener("abort", () => watchers.delete(watcher));
}

export function isPaused() {
  return pausedAt !== null;
}

export function setPaused(paused) {
  pausedAt = paused ? Date.now() : null;
  notifyWatchers();
}

/** Returns {name, tone, text, master, revision, refusal}. `refusal` is the reason why writes are blocked, if any. */
export function connectionState() {
  const secondsSince = (time) => (Date.now() - time) / 1000;
  const silent = secondsSince(Math.min(pulse?.receivedAt ?? startedAt ?? Date.now(), ...interrupted.values()));
  const old = silent + (pulse?.ageSeconds ?? 0);
  const asOf = (seconds) => `as of ${duration(seconds)} ago`;
  const state = (name, tone, text, refusal) => ({
    name,
    tone,
    text,
    refusal,
    master: pulse?.master,
    revision: pulse?.revision,
  });
  const outdated = "The data shown may be out of date, so changes are disabled.";
  if (isBroken) return state("reconnecting", "bad", pulse ? `reconnecting, ${asOf(old)}` : "reconnecting", outdated);
  if (pulse && !pulse.quorum && silent <= STALE_SECONDS) {
    const text = `read-only: no quorum${pulse.ageSeconds === null ? "" : `, ${asOf(old)}`}`;
    return state("no quorum", "bad", text, "The cluster has no quorum, so changes are disabled.");
  }
  if (old > STALE_SECONDS) return state("stale", "warn", asOf(old), outdated);
  if (isPaused()) return state("paused", "idle", `paused, ${asOf(secondsSince(pausedAt))}`);
  return pulse ? state("live", "ok", "live") : state("connecting", "busy", "connecting");
}

function notifyWatchers() {
  const state = connectionState();
  for (const watcher of watchers) watcher(state);
}
