// Lists the previews of an application's branches.

import { h, notice, status } from "../../lib/ui.js";
import { logButton } from "../operations.js";

const PREVIEW_TONES = { Waiting: "idle", Ready: "ok", Failed: "bad" };

/** Returns the previews of a source's branches. */
export function previewList({ application }) {
  const item = (preview) => {
    const { branch, phase, host, namespace, commit, message } = preview;
    const row = [
      status(PREVIEW_TONES[phase] ?? "busy", phase),
      h("bdi", branch),
      commit && h("code", commit.slice(0, 7)),
      host && h("a", { href: `https://${host}/`, target: "_blank", rel: "noreferrer" }, host),
      h("span", { class: "muted" }, `in ${namespace}`),
      preview.hasCopy && phase !== "Waiting" && logButton(namespace, preview, branch),
    ];
    return h("li", h("div", { class: "row" }, row), message && notice("bad", message));
  };
  const { previews = [], excessBranches } = application ?? {};
  return (
    previews.length > 0 && [
      h("h3", "Previews"),
      h("ul", { class: "steps", "aria-label": "Previews" }, previews.map(item)),
      excessBranches > 0 && notice("warn", `Matching branches over the limit, without a preview: ${excessBranches}.`),
    ]
  );
}
