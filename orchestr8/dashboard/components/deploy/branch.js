// The form that makes an application follow a git branch (master/applications/following.py), and its releases.

import {
  action,
  age,
  api,
  clearFieldErrors,
  empty,
  failure,
  fill,
  h,
  notice,
  showFieldErrors,
  status,
} from "../../lib/ui.js";
import { logButton, phaseTone, readOperation } from "../operations.js";
import { askAboutEarlierData } from "./earlier_data.js";
import { createMissingNamespace, Release } from "./release.js";

const POLL_MS = 1_500;
const ANY_PORT = 80; // stands in for the image's port, which is unknown until a commit has been built

const pause = () => new Promise((resolve) => setTimeout(resolve, POLL_MS));

export function branchForm(page, inputs) {
  const panel = h("section", { class: "card", tabindex: -1, "aria-label": "Deployment" });
  const progress = h("div", { class: "stack" });
  const show = (title, ...content) => {
    fill(panel, h("h2", title), content);
    panel.focus();
  };
  let followed;
  const run = async () => {
    clearFieldErrors(form);
    if (!form.reportValidity()) return;
    try {
      const wanted = await prepare(inputs, page.signal);
      const source = await follow(wanted);
      const isFirst = !followed;
      followed = wanted;
      fill(progress);
      show(`${source.name} follows ${source.spec.branch || "the default branch"}`, webhookView(source), progress);
      if (isFirst) watch(page.signal, () => followed, progress);
    } catch (error) {
      if (!showFieldErrors(form, error)) show("Releases", h("div", { role: "alert" }, failure(error)));
    }
  };
  const button = action("Deploy", { primary: true, run });
  button.type = "submit";
  const onsubmit = (event) => event.preventDefault();
  const form = h("form", { class: "card", novalidate: true, onsubmit }, inputs.fields, button);
  fill(panel, h("h2", "Releases"), empty("The cluster builds and releases each new commit of the branch."));
  return h("div", { class: "columns" }, form, panel);
}

const follow = ({ namespace, name, request }) =>
  api.put(`/orchestr8/v1/app-releases/${namespace}/${encodeURIComponent(name)}`, request);

/** Checks the form, creates a missing namespace, and resolves to the argument of `follow`. */
async function prepare(inputs, signal) {
  const namespace = inputs.namespace.value.trim();
  const [{ application, releaseCommand }, branch] = [inputs.read(), inputs.readBranch()];
  const unbuilt = { ...application, image: "unbuilt", port: application.port ?? ANY_PORT };
  const standIn = new Release(namespace, { application: unbuilt }, signal);
  await standIn.preview().then(createMissingNamespace, (error) => {
    // The stand-in is one container, so it conflicts with a Compose project that the branch has already released.
    if (error.status !== 409 || error.body?.reason === "EarlierData") throw error;
  });
  const release = { ...standIn.request, application, releaseCommand };
  return { namespace, name: application.name, request: { ...branch, release } };
}

async function watch(signal, wanted, element) {
  for (let shown = ""; !signal.aborted; await pause()) {
    const { namespace, name } = wanted();
    const response = await api.get(`/orchestr8/v1/sources/${namespace}`, { signal }).catch(() => null);
    const source = response?.items.find((each) => each.name === name);
    if (!source || JSON.stringify(source) === shown) continue;
    shown = JSON.stringify(source);
    fill(element, source.status.error && notice("bad", source.status.error), releaseList(source));
    // The volumes of a Compose file are unknown until the leader has read the commit.
    const [newest] = source.application?.releases ?? [];
    if (newest?.phase !== "Failed") continue;
    const refusal = (await readOperation(namespace, newest.operation).catch(() => null))?.status.error;
    const run = async () => (await askAboutEarlierData(wanted().request.release, refusal)) && follow(wanted());
    if (refusal?.reason === "EarlierData") element.append(action("Choose the data", { run, primary: true }));
  }
}

export function webhookView({ webhook, publicUrl }) {
  const words = "To react to a push at once, add this URL as a webhook on your git server. It will not be shown again.";
  return webhook && [h("p", words), h("code", (publicUrl || location.origin) + webhook)];
}

/** Returns the releases of a source, newest first. */
export function releaseList({ namespace, application }) {
  const item = (release) => {
    const commit = release.commit.slice(0, 7);
    const log = logButton(namespace, release, commit);
    const when = h("span", { class: "muted" }, age(release.startedAt), " ago");
    const result = status(phaseTone(release.phase), release.phase);
    const subject = release.kept ? `new options only; kept ${release.kept.slice(0, 7)}` : release.subject;
    return h("li", h("div", { class: "row" }, result, h("code", commit), h("span", subject), when, log));
  };
  const releases = application?.releases ?? [];
  return releases.length > 0 && h("ul", { class: "steps", "aria-label": "Releases" }, releases.map(item));
}
