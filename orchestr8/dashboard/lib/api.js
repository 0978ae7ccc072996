// Sends API requests as the user. A session consists of a cookie and a key (see logins.py); this module adds the key.

import { errorText } from "./error_text.js";
import { waitForRelease } from "./pointer.js";
import { announce } from "./widgets.js";

export const KEY = "orchestr8.key";
const AS_TABLE = { accept: "application/json;as=Table;g=meta.k8s.io;v=v1" };
const PATCHES = {
  merge: "application/merge-patch+json",
  strategic: "application/strategic-merge-patch+json",
  json: "application/json-patch+json",
  apply: "application/apply-patch+yaml",
};
// Reads that a master can serve from its own cache, so that they work without a quorum.
const FROM_MEMORY = /^\/(api|apis|orchestr8\/v1\/(why|reach|revisions))\//;
const NOT_COPIED = "the access is revoked, but the backups do not have that change yet"; // see well_known.py

/** A failed request. `status` is 0 if there was no response. `body` is the API's Status object, unchanged. */
export class ApiError extends Error {
  constructor(status, message, body = null) {
    super(errorText(message));
    this.status = status;
    this.body = body;
  }
}

/** @type {(() => Promise<boolean>) | null} */
let logInAgain = null;

/** Sets the function that is awaited after a 401, before the request is retried. */
export function whenLoggedOut(logIn) {
  logInAgain = logIn;
}

/** Sends one request with only the given headers. Throws ApiError unless it succeeds. */
export async function send(path, options) {
  let response;
  try {
    response = await fetch(path, { cache: "no-store", ...options });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError(0, "The master is not responding.");
  }
  if (response.headers.get("warning")?.includes(NOT_COPIED)) {
    announce(
      "The access is revoked, but the backups do not have that change yet, so a restore would undo it.",
      "warn pinned",
    );
  }
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  throw new ApiError(response.status, body?.message ?? `The request failed (HTTP ${response.status}).`, body);
}

export function sessionHeader(key = localStorage.getItem(KEY)) {
  return { authorization: `Session ${key}` };
}

async function request(path, options = {}) {
  for (;;) {
    const key = localStorage.getItem(KEY);
    try {
      return await send(path, { ...options, headers: { ...options.headers, ...sessionHeader(key) } });
    } catch (error) {
      if (error.status !== 401 || !logInAgain) throw error;
      if (key === localStorage.getItem(KEY) && !(await logInAgain())) throw error;
    }
  }
}

async function value(method, path, body, type = "application/json", options = {}) {
  const text = body === undefined || typeof body === "string" ? body : JSON.stringify(body);
  const headers = text === undefined ? {} : { "content-type": type };
  const response = await request(path, { method, body: text, headers, ...options });
  const answer = await response.text();
  await waitForRelease(); // the caller usually redraws
  options.signal?.throwIfAborted();
  return answer && response.headers.get("content-type")?.includes("json") ? JSON.parse(answer) : answer;
}

export const api = {
  fetch: request,
  post: (path, body, options) => value("POST", path, body, undefined, options),
  put: (path, body) => value("PUT", path, body),
  patch: (path, body, type = "merge") => value("PATCH", path, body, PATCHES[type]),
  delete: (path, body) => value("DELETE", path, body),

  get(path, options) {
    if (FROM_MEMORY.test(path) && !path.includes("resourceVersion=")) {
      path += `${path.includes("?") ? "&" : "?"}resourceVersion=0`;
    }
    return value("GET", path, undefined, undefined, options);
  },

  /** Unlike `get`, this never returns a state from before the preceding write. */
  latest: (path) => value("GET", path),

  /** Reads a list as the columns and rows that `orchestr8 get` prints. */
  getTable: (path, signal) => api.get(path, { signal, headers: AS_TABLE }),

  async *lines(path, options) {
    const reader = (await request(path, options)).body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    try {
      for (;;) {
        const part = await reader.read();
        if (part.done) break;
        const lines = part.value.split("\n");
        lines[0] = rest + lines[0];
        rest = lines.pop();
        yield* lines;
      }
      if (rest) yield rest;
    } finally {
      reader.cancel().catch(() => {}); // a broken stream has already thrown
    }
  },

  socket(path, protocols = []) {
    const key = `session.orchestr8.${localStorage.getItem(KEY)}`;
    return new WebSocket(`wss://${location.host}${path}`, [protocols, key].flat());
  },
};
