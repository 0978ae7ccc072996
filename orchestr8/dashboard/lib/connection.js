// Knows how true the page is: live, old, or without a quorum.

import { listen } from "./stream.js";
import { duration, setServerTime } from "./time.js";

const STALE_SECONDS = 5;
const watchers = [];
let pulse = null;
let isBroken = false;
let pausedAt = null;
const startedAt = Date.now();

/** The lists that could not be followed, each with the time since when. */
export const interrupted = new Map();

listen((message) => {
  if (message.pulse) {
    if (Date.now() - message.pulse.heardAt < 500) setServerTime(message.pulse.time);
    [pulse, isBroken] = [message.pulse, false];
  }
  if (message.broken) isBroken = true;
  if (message.pulse || message.broken) tell();
});
setInterval(tell, 1_000);

/** Calls `watcher(state)` every second, and when the state may have changed. */
export function watchConnection(watcher) {
  watchers.push(watcher);
}

export function isPaused() {
  return pausedAt !== null;
}

export function setPaused(paused) {
  pausedAt = paused ? Date.now() : null;
  tell();
}

/** Returns {name, tone, text, master, revision}, and in `refusal` why nothing should be written now, if so. */
export function connectionState() {
  const secondsSince = (time) => (Date.now() - time) / 1000;
  const silent = secondsSince(Math.min(pulse?.heardAt ?? startedAt, ...interrupted.values()));
  const old = silent + (pulse?.ageSeconds ?? 0);
  const asOf = (seconds) => `as of ${duration(seconds)} ago`;
  const state = (name, tone, text, refusal) => ({ name, tone, text, refusal, master: pulse?.master, revision: pulse?.revision });
  const outdated = "What is shown may be out of date, so nothing can be changed from here.";
  if (isBroken) return state("reconnecting", "bad", pulse ? `reconnecting, ${asOf(old)}` : "reconnecting", outdated);
  if (pulse && !pulse.quorum && silent <= STALE_SECONDS) {
    const text = `read-only: no quorum${pulse.ageSeconds === null ? "" : `, ${asOf(old)}`}`;
    return state("no quorum", "bad", text, "The cluster has no quorum, so nothing can be changed.");
  }
  if (old > STALE_SECONDS) return state("stale", "warn", asOf(old), outdated);
  if (isPaused()) return state("paused", "idle", `paused, ${asOf(secondsSince(pausedAt))}`);
  return pulse ? state("live", "ok", "live") : state("connecting", "busy", "connecting");
}

function tell() {
  const state = connectionState();
  for (const watcher of watchers) watcher(state);
}
