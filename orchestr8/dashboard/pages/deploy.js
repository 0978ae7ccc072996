// The form that creates an application, or with a namespace and a name changes one, and the review of its plan.

import { applicationForm } from "../components/deploy/form.js";
import { refusalToDeploy } from "../components/deploy/links.js";
import { readValues, review } from "../components/deploy/review.js";
import {
  action,
  clearFieldErrors,
  failure,
  fill,
  go,
  h,
  href,
  notice,
  objectLink,
  quote,
  showFieldErrors,
} from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  const preferred = page.namespaces.includes("default") ? "default" : (page.namespaces[0] ?? "default");
  const [namespace = page.namespace || preferred, name = ""] = page.parts;
  const target = { namespace, name };
  page.command(
    name
      ? `orchestr8 edit app/${quote(name)} -n ${quote(namespace)}`
      : "orchestr8 deploy --image IMAGE --port 80 --host HOSTNAME",
  );
  if (name) page.title(`Edit ${name}`, objectLink("Application", namespace, name), `in ${namespace}`);
  const refusal = await refusalToDeploy(namespace);
  if (refusal) return notice("warn", `${refusal} Ask an administrator for the edit role.`);
  if (name)
    page.actions(h("a", { class: "button", href: href("edit", namespace, "application", name) }, "Edit as YAML"));
  const values = name ? await readValues(target, page.query.has("correct")) : null;
  const form = await applicationForm(page, target, values);
  requestAnimationFrame(() => requestAnimationFrame(() => form.reveal(page.query.get("section"))));
  return [
    values?.isCorrection && notice("idle", "These are the values of the change that did not succeed."),
    new DeploySteps(page, form).element,
  ];
}

/** Shows either the form or its review, so that the review never describes other values. */
class DeploySteps {
  errors = h("div", { role: "alert", tabindex: -1 });
  panel = h("section", { class: "card application-form", tabindex: -1, "aria-label": "Review", hidden: true });

  constructor(page, form) {
    this.page = page;
    this.form = form;
    const button = action("Review", { primary: true, run: () => this.review() });
    button.type = "submit"; // so that Enter clicks it
    const { namespace, name } = form.target;
    const leave = h(
      "a",
      { class: "button", href: form.values ? href("apps", namespace, name) : href("apps") },
      "Cancel",
    );
    this.progress = h("span", { class: "muted", "aria-live": "polite" });
    form.element.append(this.errors, h("div", { class: "row form-buttons" }, button, leave, this.progress));
    this.element = h("div", form.element, this.panel);
  }

  async review() {
    const { element, target, values } = this.form;
    clearFieldErrors(element);
    fill(this.errors);
    for (const input of element.querySelectorAll("details :invalid")) input.closest("details").open = true;
    if (!element.reportValidity()) return;
    fill(this.progress, "Checking…");
    try {
      this.showReview(target, await review(target, this.form.read(), values));
    } catch (error) {
      this.showError(error);
    }
    fill(this.progress);
  }

  showReview({ namespace, name }, { element, isEmpty, submit }) {
    const run = () =>
      submit().then(
        () => this.page.signal.aborted || go(href("apps", namespace, name)),
        (error) => (this.page.signal.aborted ? Promise.reject(error) : this.showError(error)),
      );
    const back = h("button", { type: "button", onclick: () => this.showForm() }, "Back to the form");
    const buttons = h("div", { class: "row" }, !isEmpty && action("Deploy", { primary: true, run }), back);
    fill(this.panel, h("h2", `What happens to ${name}`), element, buttons);
    [this.form.element.hidden, this.panel.hidden] = [true, false];
    scrollTo(0, 0);
    this.panel.focus({ preventScroll: true });
  }

  showForm() {
    [this.form.element.hidden, this.panel.hidden] = [false, true];
    this.form.element.querySelector("[type=submit]").focus();
  }

  showError(error) {
    this.showForm();
    if (!showFieldErrors(this.form.element, error)) fill(this.errors, failure(error)).focus();
  }
}
