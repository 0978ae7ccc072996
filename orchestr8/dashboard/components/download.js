// Saves data as a file on the user's computer.

import { h } from "../lib/ui.js";

const KEEP_MS = 60_000; // the browser reads the URL after the click has returned

/** @param {Blob} blob */
export function download(name, blob) {
  const href = URL.createObjectURL(blob);
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEEP_MS);
}
