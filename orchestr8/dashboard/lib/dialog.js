// Modal dialogs.

import { fill, h } from "./dom.js";
import { clearFieldErrors, showFieldErrors } from "./field_errors.js";
import { announce, failure, newId } from "./widgets.js";

/** Shows `content` in a dialog over the page. Returns the element, which removes itself when closed. */
export function modal(title, content, className = "") {
  const heading = h("h2", { id: newId() }, title);
  const element = h("dialog", { class: className, "aria-labelledby": heading.id }, heading, content);
  element.addEventListener("close", () => element.remove());
  document.body.append(element);
  element.showModal();
  return element;
}

/**
 * Shows a form and resolves to whether `run(form)` succeeded. If it throws, the dialog stays open with the error,
 * below the input that the error names. "Cancel" means that nothing happens, so it reads "Close" during `run`.
 * @param {object} options
 * @param {string} options.title
 * @param {unknown} options.body
 * @param {(form: HTMLFormElement) => unknown} [options.run] If omitted, the dialog has only a Close button.
 * @param {string} [options.submit] The label of the submit button.
 * @param {boolean} [options.danger]
 * @param {boolean} [options.wide]
 * @returns {Promise<boolean>}
 */
export function dialog({ title, body, submit = "OK", danger, wide, run }) {
  const errors = h("div", { role: "alert" });
  const accept = run && h("button", { class: danger ? "danger" : "primary" }, submit);
  const leave = h("button", { type: "button", onclick: () => element.close() }, run ? "Cancel" : "Close");
  const onsubmit = async (event) => {
    event.preventDefault();
    if (!run || !accept || accept.ariaDisabled === "true") return;
    accept.ariaDisabled = "true";
    fill(errors);
    fill(leave, "Close");
    clearFieldErrors(form);
    try {
      await run(form);
      element.close("done");
    } catch (error) {
      if (!element.open && error.name !== "AbortError") announce(`${title}: ${error.message}`, "bad");
      else if (!showFieldErrors(form, error)) fill(errors, failure(error));
    }
    fill(leave, "Cancel");
    accept.ariaDisabled = null;
  };
  const form = h("form", { class: "stack", onsubmit }, body, errors, h("div", { class: "row end" }, leave, accept));
  const element = modal(title, form, wide ? "wide" : "");
  const left = () => element.close();
  addEventListener("hashchange", left);
  return new Promise((closed) =>
    element.addEventListener("close", () => {
      removeEventListener("hashchange", left);
      closed(element.returnValue === "done");
    }),
  );
}
