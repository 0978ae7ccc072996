// Formats ages and sizes. Ages use the master's clock, because the browser's clock may be wrong.

import { h } from "./dom.js";

/** @type {[seconds: number, unit: string][]} */
const UNITS = [
  [86_400, "d"],
  [3_600, "h"],
  [60, "m"],
];
let aheadMs = 0;

export function setServerTime(time) {
  aheadMs = Date.parse(time) - Date.now();
}

export function now() {
  return Date.now() + aheadMs;
}

export function duration(seconds) {
  const [size, unit] = UNITS.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.max(0, Math.floor(seconds / size))} ${unit}`;
}

/** Returns an element that shows how long ago `time` was, and that `updateAges` keeps current. */
export function age(time) {
  if (!time) return h("span", { class: "muted" }, "unknown");
  const date = new Date(time);
  return h("time", { class: "age", datetime: date.toISOString(), title: date.toLocaleString() }, since(date));
}

export function updateAges() {
  /** @type {NodeListOf<HTMLTimeElement>} */
  const ages = document.querySelectorAll("time.age");
  for (const each of ages) {
    const text = since(new Date(each.dateTime));
    if (each.textContent !== text) each.textContent = text;
  }
}

export function bytes(count) {
  if (count === null || count === undefined) return "unknown";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, count)) / 10));
  const size = count / 1024 ** power;
  return `${size.toFixed(power && size < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function since(date) {
  return duration((now() - date) / 1000);
}
