// The client's end of the WebSocket of an import or export (applications/databases/dumps/messages.py).

import { api } from "../lib/ui.js";

const [STDIN, STDOUT] = [0, 1];
const CHUNK_BYTES = 256 * 1024;

/**
 * Resolves to the last message, whose `type` is "done" or "failed", or to null if the connection ends before it.
 * `handle(message)` gets the others one at a time, and may resolve to a reply. Data has the type "data".
 * @param {string} address
 * @param {(message: ApiObject) => Promise<Blob | undefined> | undefined} handle
 * @param {AbortSignal} signal Disconnects, which cancels the work.
 * @returns {Promise<ApiObject | null>}
 */
export function converse(address, handle, signal) {
  const socket = api.socket(address, ["v5.channel.k8s.io"]);
  socket.binaryType = "arraybuffer";
  signal.addEventListener("abort", () => socket.close());
  return new Promise((resolve, reject) => {
    let turn = Promise.resolve();
    const receive = async (frame) => {
      const data = frame.subarray(1);
      const message = frame[0] === STDOUT ? { type: "data", data } : JSON.parse(new TextDecoder().decode(data));
      if (["done", "failed"].includes(message.type)) return resolve(message);
      const reply = await handle(message);
      // The file is read here, because the socket would hide that it has changed or is gone.
      const bytes = reply && (await new Blob([Uint8Array.of(STDIN), reply]).arrayBuffer());
      if (bytes && socket.readyState === WebSocket.OPEN) socket.send(bytes);
    };
    socket.onmessage = ({ data }) => {
      turn = turn.then(() => receive(new Uint8Array(data)));
      turn.catch(reject);
    };
    socket.onclose = () => turn.then(() => resolve(null), reject);
  }).finally(() => socket.close());
}

/** Answers the master's requests for the chunks of a file. */
export class FileChunks {
  offset = 0;

  /** @param {File} file */
  constructor(file) {
    this.file = file;
  }

  next() {
    const start = this.offset;
    this.offset = Math.min(this.file.size, start + CHUNK_BYTES);
    return this.file.slice(start, this.offset);
  }
}
