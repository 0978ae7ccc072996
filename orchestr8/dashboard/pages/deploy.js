// The Deploy page: previews the release of an image or a Compose file, starts it and follows it.

import { branchForm } from "../components/deploy/branch.js";
import { composeForm, gitForm, imageForm } from "../components/deploy/forms.js";
import { createMissingNamespace, Release } from "../components/deploy/release.js";
import { changesExisting, failureDetails, planView, siteView } from "../components/deploy/views.js";
import { problemList } from "../components/problem_list.js";
import { followProblems } from "../lib/live.js";
import {
  action,
  announce,
  clearFieldErrors,
  empty,
  failure,
  field,
  fill,
  h,
  missingPermission,
  notice,
  objectLink,
  showFieldErrors,
  status,
  tabs,
} from "../lib/ui.js";

const RETRY_ADVICE = "The cluster keeps trying. If the form has a mistake, correct it and click Preview again.";

/** @param {Page} page */
export default async function (page) {
  page.command("orchestr8 deploy --image IMAGE --port 80 --host HOSTNAME");
  const refusal = await missingPermission({
    verb: "create",
    kind: "Deployment",
    namespace: page.namespace || "default",
  });
  if (refusal) return notice("warn", `${refusal} Select another namespace, or ask an administrator for the edit role.`);
  return tabs(
    [
      { label: "Image", draw: async () => new DeployForm(page, await imageForm(page)).element },
      { label: "Compose", draw: () => new DeployForm(page, composeForm(page)).element },
      { label: "Git", draw: async () => branchForm(page, await gitForm(page)) },
    ],
    page,
  );
}

const workloadsOf = ({ steps }) =>
  steps.filter(({ action, object }) => action !== "delete" && object.spec?.template).map(({ object }) => object);

const describeUpdates = ({ steps }) =>
  JSON.stringify(steps.filter(changesExisting).map(({ action, before, after }) => [action, before, after]));

class DeployForm {
  panel = h("section", { class: "card", tabindex: -1, "aria-label": "Deployment" });
  current = new AbortController();
  isDeploying = false;
  releases = new Map(); // the latest of each application

  constructor(page, inputs) {
    this.page = page;
    this.inputs = inputs;
    const button = action("Preview", { primary: true, run: () => this.preview() });
    button.type = "submit"; // so that Enter clicks it
    const onsubmit = (event) => event.preventDefault();
    // A deployment and its error stay visible while the user corrects the form.
    const oninput = () => this.isDeploying || this.reset();
    this.form = h("form", { class: "card", novalidate: true, onsubmit, oninput }, inputs.fields, button);
    this.element = h("div", { class: "columns" }, this.form, this.panel);
    this.reset();
  }

  /** Abandons the current preview or deployment, and returns the signal for the next one. */
  reset(text = "Click Preview to see the objects. Nothing changes until you deploy them.") {
    this.current.abort();
    this.current = new AbortController();
    this.isDeploying = false;
    fill(this.panel, h("h2", "Preview"), empty(text));
    return AbortSignal.any([this.page.signal, this.current.signal]);
  }

  show(title, ...content) {
    fill(this.panel, h("h2", title), content);
    if (!this.isDeploying || !this.form.contains(document.activeElement)) this.panel.focus();
  }

  async preview() {
    clearFieldErrors(this.form);
    if (!this.form.reportValidity()) return;
    const signal = this.reset("Checking the objects…");
    try {
      const release = new Release(this.inputs.namespace.value.trim(), this.inputs.read(), signal);
      this.showPlan(release, await release.preview());
    } catch (error) {
      if (signal.aborted) return;
      if (showFieldErrors(this.form, error)) this.reset();
      else this.show("Preview", h("div", { role: "alert" }, failure(error)), failureDetails(error));
    }
  }

  showPlan(release, plan, remark = "") {
    const { namespace, request } = release;
    const isUpdate = plan.steps.some((step) => changesExisting(step) && step.object.metadata.namespace);
    this.isDeploying = false;
    this.show(
      "Preview",
      remark && notice("busy", remark),
      isUpdate && notice("warn", `${request.application.name} already exists in ${namespace}. Review the changes.`),
      planView(plan),
      !request.project && releaseCommandView(request, plan),
      action(isUpdate ? "Update" : "Deploy", { primary: true, run: () => this.deploy(release, plan) }),
    );
  }

  async deploy(release, reviewed) {
    const { namespace, signal, request } = release;
    const { name } = request.application;
    const progress = new DeployProgress(workloadsOf(reviewed), signal);
    const link = objectLink("Application", namespace, name, `Application ${name}`);
    const cancel = action("Cancel release", { run: () => release.cancel() });
    const footer = h("div", { class: "row spread" });
    this.isDeploying = true;
    this.show(`Deploying ${name}`, progress.problems, progress.element, footer);
    try {
      progress.report("Checking the objects");
      await createMissingNamespace(reviewed);
      // Removing the remembered release command is no reason for another review.
      const plan = await release.preview({ releaseCommand: request.releaseCommand || null });
      if (describeUpdates(plan) !== describeUpdates(reviewed))
        return this.showPlan(release, plan, "The objects have changed since the preview. Review them again.");
      const { host, site, warnings } = await this.run(release, (message, tone) => {
        progress.report(message, tone);
        fill(footer, link, cancel);
      });
      this.show(
        status("ok", `${name} is deployed`),
        site && siteView(namespace, host, site),
        warnings.map((warning) => notice("warn", warning)),
        progress.problems,
        fill(footer, link),
      );
    } catch (error) {
      if (signal.aborted) return;
      if (release.isCancelled && error.message.includes(" was cancelled")) {
        const outcome = h("div", { role: "alert" }, notice("warn", error.message));
        return this.show(status("warn", "The release was cancelled"), outcome);
      }
      // A release reports the log itself, and may already have removed the pods that have problems.
      const cause = error.log?.length ? [] : progress.problems;
      const alert = h("div", { role: "alert" }, failure(error));
      const advice = h("p", "Fix the cause and click Preview again.");
      this.show(status("bad", "The deployment failed"), cause, alert, failureDetails(error), advice);
    } finally {
      if (this.page.signal.aborted && !release.operation)
        announce(`You left the page before the release of ${name} was confirmed. Check whether it has started.`, "bad");
    }
  }

  /** Cancels this form's earlier attempt, because the corrected release would have to wait for its timeout. */
  async run(release, report) {
    const key = `${release.namespace}/${release.request.application.name}`;
    const earlier = this.releases.get(key);
    this.releases.set(key, release);
    await earlier?.cancel().catch(() => {}); // it may have finished
    const result = await release.run(report);
    this.releases.delete(key);
    return result;
  }
}

/** Shows the command that the release will run. A command from an earlier release can be removed. */
function releaseCommandView(request, plan) {
  const remembered = workloadsOf(plan)[0]?.metadata.annotations?.["orchestr8.io/release-command"];
  const line = (text) => h("p", "Release command: ", h("code", text));
  if (request.releaseCommand || !remembered) return request.releaseCommand && line(request.releaseCommand);
  const onchange = ({ target }) => {
    request.releaseCommand = target.checked ? "" : null;
  };
  const checkbox = h("input", { type: "checkbox", checked: request.releaseCommand === "", onchange });
  return [line(remembered), field("Remove this command", checkbox)];
}

/** The problems of a deployment's workloads, and its latest step. A problem's card replaces the step's own error. */
class DeployProgress {
  problems = problemList([]);
  element = h("div", { "aria-live": "polite" });
  latest = { message: "", tone: "busy" };

  constructor(workloads, signal) {
    const isOwn = ({ namespace, name }) =>
      workloads.some(({ metadata }) => metadata.namespace === namespace && metadata.name === name);
    followProblems(({ problems }) => {
      this.problems.show(problems.filter(({ subject, affects = [] }) => [subject, ...affects].some(isOwn)));
      this.report(this.latest.message, this.latest.tone);
    }, signal);
  }

  report(message, tone = "busy") {
    this.latest = { message, tone };
    const isExplained = tone === "bad" && !this.problems.hidden && message.includes(" cannot start: ");
    const text = [!isExplained && message, tone === "bad" && RETRY_ADVICE].filter(Boolean).join("\n\n");
    if (text !== this.element.textContent) fill(this.element, text && notice(isExplained ? "busy" : tone, text));
  }
}
