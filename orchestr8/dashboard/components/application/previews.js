// Lists the previews of an application's branches.

import { errorText } from "../../lib/error_text.js";
import { api, h, may, notice, section, status } from "../../lib/ui.js";
import { logButton } from "../operations.js";

const REFRESH_SECONDS = 5;
const PREVIEW_TONES = { Waiting: "idle", Ready: "ok", Failed: "bad" };

/**
 * Returns the card of an application's Overview. It is empty unless the application has previews turned on.
 * @param {Page} page
 */
export function previewsCard(app, page) {
  const { namespace, name } = app.metadata;
  /** @type {ApiObject | undefined} */
  let source;
  let error = "";
  page.every(REFRESH_SECONDS, async () => {
    if (!app.spec.previews || !(await may({ verb: "list", kind: "ConfigMap", namespace }))) return;
    try {
      const { items } = await api.get(`/orchestr8/v1/sources/${encodeURIComponent(namespace)}`, {
        signal: page.signal,
      });
      [source, error] = [items.find((each) => each.name === name), ""];
    } catch (failed) {
      error = errorText(failed.message);
    }
    app.draw();
  });
  const draw = () => {
    const none = `No branch matches ${app.spec.previews.branches?.join(", ")}. Each one that does gets a preview.`;
    const warning = error && notice("warn", `The previews are not up to date: ${error}`);
    return section("Previews", warning, source && (previewItems(source) || h("p", { class: "muted" }, none)));
  };
  return app.view(
    () => [
      app.spec.previews,
      source?.application?.previews,
      source?.application?.excessBranches,
      Boolean(source),
      error,
    ],
    () => app.spec.previews && (source || error) && draw(),
  );
}

/** Returns the previews of a source's branches, below a heading. */
export function previewList(source) {
  const items = previewItems(source);
  return items && [h("h3", "Previews"), items];
}

/** @param {ApiObject} source */
function previewItems({ application }) {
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
      h("ul", { class: "steps", "aria-label": "Previews" }, previews.map(item)),
      excessBranches > 0 && notice("warn", `Matching branches over the limit, without a preview: ${excessBranches}.`),
    ]
  );
}
