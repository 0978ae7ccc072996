// Reads the last log lines of a crashed container, with the user's own permissions.

import { api, fill, h, missingPermission, path } from "../lib/ui.js";
import { coloured } from "./log_colours.js";

const LIMITS = { tailLines: "10", limitBytes: "65536" };

/**
 * Returns a log that shows its last few lines, where the cause usually is, until the user expands it.
 * `show(label, text)` returns the same element with new content, so the log stays expanded.
 */
export function logFigure({ isExpanded = false } = {}) {
  const caption = h("span");
  const lines = h("pre", { class: "text tail", tabindex: 0, role: "region" });
  const onclick = () => {
    expand.ariaPressed = String(expand.ariaPressed !== "true");
  };
  const expand = h("button", { type: "button", class: "quiet", "aria-pressed": isExpanded, onclick }, "Expand");
  const figure = h("figure", { class: "crash-log" }, h("figcaption", { class: "muted" }, caption, expand), lines);
  let shown;
  const show = (label, text) => {
    lines.ariaLabel = fill(caption, label).textContent;
    // An identical redraw would clear the user's text selection.
    if (text !== shown) fill(lines, h("span", coloured(text)));
    shown = text;
    return figure;
  };
  return Object.assign(figure, { show });
}

/** Resolves to the `label` and `text` of the log, or to a `note` that says why there is none. */
export async function readCrashLog(namespace, { pod, container, previous }) {
  const missing = await missingPermission({ verb: "get", kind: "Pod", subresource: "log", namespace, name: pod });
  if (missing) return { note: `The log is not shown. ${missing}` };
  try {
    const query = new URLSearchParams({ container, previous, ...LIMITS });
    const response = await api.fetch(`${path("Pod", namespace, pod, "log")}?${query}`);
    const text = (await response.text()).trimEnd();
    if (!text) return { note: `Container ${container} logged nothing before it exited.` };
    return { label: `Last log lines of ${pod}`, text };
  } catch (error) {
    return { note: `The log cannot be read: ${error.message}` };
  }
}
