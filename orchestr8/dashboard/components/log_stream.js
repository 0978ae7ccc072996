// Follows merged logs over a WebSocket, which is not one of the six connections that a browser has to a master.

import { api } from "../lib/ui.js";

const PROTOCOL = "logs.orchestr8.io";
const RETRY_MS = 2_000;

/**
 * Calls `take(event)` with each object of the route, and with three of its own: {type: "begin"} before a stream, which
 * starts over; {type: "broken"} until there is another; {type: "end", error} when no other comes.
 */
export async function followLogs(namespace, query, take, signal) {
  const address = (changes) => {
    const given = Object.entries({ ...query, ...changes, resourceVersion: "0" }).filter(([, value]) => value);
    return `/orchestr8/v1/logs/namespaces/${encodeURIComponent(namespace)}?${new URLSearchParams(given)}`;
  };
  while (!signal.aborted) {
    const seen = await readSocket(address({ follow: "true", stay: "true" }), take, signal);
    if (signal.aborted) return;
    if (seen.has("live") && query.previous) return take({ type: "end" });
    try {
      // A browser does not tell why a WebSocket was refused. The same request for no lines does.
      if (!seen.size) await (await api.fetch(address({ tailLines: "0" }), { signal })).body.cancel();
    } catch (error) {
      if (error.status >= 400 && error.status < 429) return take({ type: "end", error });
    }
    if (!signal.aborted) take({ type: "broken" });
    await new Promise((done) => setTimeout(done, RETRY_MS));
  }
}

/** Resolves to the types of the events that came, when the socket has closed. */
function readSocket(address, take, signal) {
  const socket = api.socket(address, [PROTOCOL]),
    decoder = new TextDecoder(),
    seen = new Set();
  const close = () => socket.close();
  signal.addEventListener("abort", close);
  socket.binaryType = "arraybuffer";
  socket.onmessage = ({ data }) => {
    if (signal.aborted) return;
    if (!seen.size) take({ type: "begin" });
    for (const event of decoder
      .decode(data)
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line))) {
      seen.add(event.type);
      take(event);
    }
  };
  return new Promise((closed) => {
    socket.onclose = () => {
      signal.removeEventListener("abort", close);
      closed(seen);
    };
  });
}
