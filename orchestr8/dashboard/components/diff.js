// Line-based diffs and three-way merges.
import { h } from "../lib/ui.js";
import { highlightYaml } from "./yaml.js";

const CONTEXT_LINES = 3;
const MAX_EDITS = 2000; // beyond this the search is too slow, and the whole middle part counts as replaced
const MAX_SHOWN_LINES = 4000;

const linesOf = (text) => (text ? text.replace(/\r?\n$/, "").split(/\r?\n/) : []);

/** Returns the index pairs of the common lines, in order. Source: Myers, "An O(ND) Difference Algorithm". */
function commonLines(a, b) {
  const rounds = []; // rounds[d][k + d] is how far diagonal k has advanced into `a` after d edits
  const at = (d, k) => (d >= 0 && Math.abs(k) <= d ? rounds[d][k + d] : -1);
  const isInsertion = (d, k) => at(d - 1, k - 1) < at(d - 1, k + 1);
  const start = (d, k) => (isInsertion(d, k) ? at(d - 1, k + 1) : at(d - 1, k - 1) + 1);
  for (let d = 0; d <= MAX_EDITS; d++) {
    rounds.push(new Int32Array(2 * d + 1));
    for (let k = -d; k <= d; k += 2) {
      let x = start(d, k);
      while (x < a.length && x - k < b.length && a[x] === b[x - k]) x++;
      rounds[d][k + d] = x;
      if (x < a.length || x - k < b.length) continue;
      const pairs = [];
      for (; d >= 0; k += isInsertion(d, k) ? 1 : -1, d--) {
        for (let i = at(d, k) - 1; i >= start(d, k); i--) pairs.push([i, i - k]);
      }
      return pairs.reverse();
    }
  }
  return [];
}

/** Returns the changes that turn `a` into `b`. Each change replaces a[from..to) with its lines. */
function changes(a, b) {
  let head = 0;
  let tail = 0;
  while (head < a.length && head < b.length && a[head] === b[head]) head++;
  while (head + tail < a.length && head + tail < b.length && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  const [oldPart, newPart] = [a, b].map((lines) => lines.slice(head, lines.length - tail));
  const found = [];
  let [i, j] = [0, 0];
  for (const [x, y] of [...commonLines(oldPart, newPart), [oldPart.length, newPart.length]]) {
    if (x > i || y > j) found.push({ from: head + i, to: head + x, lines: newPart.slice(j, y) });
    [i, j] = [x + 1, y + 1];
  }
  return found;
}

/** Returns `base` with both changes applied, or null if they touch the same lines. */
export function merged(base, one, other) {
  const lines = linesOf(base);
  const both = [one, other].flatMap((text) => changes(lines, linesOf(text)));
  const distinct = [...new Map(both.map((change) => [JSON.stringify(change), change])).values()];
  const parts = [];
  let last = { from: -1, to: 0 };
  for (const change of distinct.sort((x, y) => x.from - y.from)) {
    if (change.from < last.to || change.from === last.from) return null;
    parts.push(lines.slice(last.to, change.from), change.lines);
    last = change;
  }
  return `${[...parts, lines.slice(last.to)].flat().join("\n")}\n`;
}

/** Returns an element that shows the changed lines of YAML with a few lines of context. */
export function diffView(before, after, { label = "Diff" } = {}) {
  const lines = linesOf(before);
  const found = changes(lines, linesOf(after));
  if (!found.length) return h("p", { class: "muted" }, "No differences.");
  const rows = [];
  const add = (style, mark, texts) => {
    for (const text of texts) rows.push([style, mark, text]);
  };
  const unchanged = (from, to, first, last) => {
    const hidden = to - from - first - last;
    if (hidden < 2) return add("", " ", lines.slice(from, to));
    add("", " ", lines.slice(from, from + first));
    add("muted", "…", [`${hidden} unchanged lines`]);
    add("", " ", lines.slice(to - last, to));
  };
  let done = 0;
  for (const change of found) {
    unchanged(done, change.from, change === found[0] ? 0 : CONTEXT_LINES, CONTEXT_LINES);
    add("removed", "-", lines.slice(change.from, change.to));
    add("added", "+", change.lines);
    done = change.to;
  }
  unchanged(done, lines.length, CONTEXT_LINES, 0);
  const cut = rows.splice(MAX_SHOWN_LINES).length;
  if (cut) add("muted", "…", [`${cut} more lines are not shown`]);
  return h(
    "pre",
    { class: "text diff", tabindex: 0, role: "group", "aria-label": label },
    rows.map(([style, mark, text]) => h("div", { class: style }, `${mark} `, highlightYaml(text))),
  );
}
