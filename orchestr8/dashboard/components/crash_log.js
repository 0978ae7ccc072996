// Reads the last log lines of a crashed container, with the user's own permissions.

import { api, h, missingPermission, path } from "../lib/ui.js";
import { coloured } from "./log_colours.js";

const LIMITS = { tailLines: "10", limitBytes: "65536" };

/** Returns a log that shows its last few lines, where the cause usually is, until the user expands it. */
export function logFigure(label, text) {
  const lines = h(
    "pre",
    { class: "text tail", tabindex: 0, role: "region", "aria-label": label },
    h("span", coloured(text)),
  );
  const onclick = () => {
    expand.ariaPressed = String(expand.ariaPressed !== "true");
  };
  const expand = h("button", { type: "button", class: "quiet", "aria-pressed": false, onclick }, "Expand");
  return h("figure", { class: "crash-log" }, h("figcaption", { class: "muted" }, h("span", label), expand), lines);
}

/** Resolves to an element with the lines, or with the reason why there are none. */
export async function readCrashLog(namespace, { pod, container, previous }) {
  const note = (text) => h("p", { class: "muted" }, text);
  const missing = await missingPermission({ verb: "get", kind: "Pod", subresource: "log", namespace, name: pod });
  if (missing) return note(`The log is not shown. ${missing}`);
  try {
    const query = new URLSearchParams({ container, previous, ...LIMITS });
    const response = await api.fetch(`${path("Pod", namespace, pod, "log")}?${query}`);
    const text = (await response.text()).trimEnd();
    if (!text) return note(`Container ${container} logged nothing before it exited.`);
    return logFigure(`Last log lines of ${pod}`, text);
  } catch (error) {
    return note(`The log cannot be read: ${error.message}`);
  }
}
