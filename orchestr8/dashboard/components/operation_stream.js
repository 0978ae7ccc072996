// Starts an operation and follows it to its end, also across lost connections (master/operations/route.py).

import { api } from "../lib/ui.js";

const RECONNECTS = 30;
const RECONNECT_MS = 2_000;
const TRANSIENT = [0, 429, 503, 504];

/** Returns the address of the operation that a line of progress names. */
export const operationAddress = ({ namespace, operation }) => `/orchestr8/v1/operations/${namespace}/${operation}`;

/**
 * Resolves to the last line, which has a `result` or an `error`. `signal` ends the following, but not the operation.
 * @param {string} address
 * @param {object} body
 * @param {{signal?: AbortSignal, onProgress: (line: ApiObject) => unknown, onReconnect: () => unknown}} options
 * @returns {Promise<ApiObject>}
 */
export async function startAndFollow(address, body, { signal, onProgress, onReconnect }) {
  let operation = "";
  const read = async (from, options) => {
    try {
      for await (const line of api.lines(from, { ...options, signal })) {
        const message = JSON.parse(line);
        if (!message.operation) return message;
        operation = operationAddress(message);
        onProgress(message);
      }
    } catch (error) {
      signal?.throwIfAborted();
      if (!operation || !TRANSIENT.includes(error.status ?? 0)) throw error;
    }
  };
  const start = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  let last = await read(address, start);
  for (let failures = 0; !last; failures++) {
    if (!operation || failures >= RECONNECTS) {
      throw new Error("The connection to the master was lost. If the operation has started, it continues.");
    }
    onReconnect();
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
    last = await read(operation);
  }
  return last;
}

/** Resolves once the operation has ended. */
export async function cancelOperation(address) {
  const response = await api.fetch(`${address}/cancel`, { method: "POST" });
  await response.text(); // lines of progress, which are not one JSON value
}
