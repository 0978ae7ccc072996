// Follows merged logs over a WebSocket, which does not count towards the browser's six connections per host.

import { api } from "../lib/ui.js";

const PROTOCOL = "logs.orchestr8.io";
const RETRY_MS = 2_000;

/**
 * Calls `onEvent(event)` with each object from the server, and with three events of its own: {type: "begin"} when a stream
 * starts from scratch, {type: "broken"} while reconnecting, and {type: "end", error} when the log is over.
 * `parts` has the namespace, and then "requests" for the log of the proxies.
 */
export async function followLogs(parts, query, onEvent, signal) {
  const address = (changes) => {
    const given = Object.entries({ ...query, ...changes, resourceVersion: "0" }).filter(([, value]) => value);
    return `/orchestr8/v1/logs/namespaces/${parts.map(encodeURIComponent).join("/")}?${new URLSearchParams(given)}`;
  };
  while (!signal.aborted) {
    const seen = await readSocket(address({ follow: "true", stay: "true" }), onEvent, signal);
    if (signal.aborted) return;
    if (seen.has("live") && query.previous) return onEvent({ type: "end" });
    try {
      // Browsers do not reveal why a WebSocket was rejected. The same request over HTTP, for zero lines, does.
      if (!seen.size) await (await api.fetch(address({ tailLines: "0" }), { signal })).body.cancel();
    } catch (error) {
      if (error.status >= 400 && error.status < 429) return onEvent({ type: "end", error });
    }
    if (!signal.aborted) onEvent({ type: "broken" });
    await new Promise((done) => setTimeout(done, RETRY_MS));
  }
}

/** Resolves to the set of received event types once the socket has closed. */
function readSocket(address, onEvent, signal) {
  const socket = api.socket(address, [PROTOCOL]);
  const decoder = new TextDecoder();
  const seen = new Set();
  const close = () => socket.close();
  signal.addEventListener("abort", close);
  socket.binaryType = "arraybuffer";
  socket.onmessage = ({ data }) => {
    if (signal.aborted) return;
    if (!seen.size) onEvent({ type: "begin" });
    for (const event of decoder
      .decode(data)
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line))) {
      seen.add(event.type);
      onEvent(event);
    }
  };
  return new Promise((closed) => {
    socket.onclose = () => {
      signal.removeEventListener("abort", close);
      closed(seen);
    };
  });
}
