// Form controls, and the display of validation errors beside them.

import { h } from "../lib/ui.js";
import { newId } from "../lib/widgets.js";
import { templateOf } from "./workload_state.js";

const VERBATIM = { spellcheck: false, autocapitalize: "off", autocomplete: "off" };

export const textInput = (attributes) => h("input", { type: "text", ...VERBATIM, ...attributes });

export const textArea = (attributes) => h("textarea", { rows: 3, ...VERBATIM, ...attributes });

/** Returns a select with an option for each [value, label]. */
export const select = (options, value = options[0]?.[0]) =>
  h(
    "select",
    { value },
    options.map(([each, label]) => h("option", { value: each }, label)),
  );

/** Returns a select of a workload's containers, with the default container selected. */
export function containerSelect(workload, containers = templateOf(workload).spec.containers) {
  const names = containers.map(({ name }) => name);
  const preferred = templateOf(workload).metadata?.annotations?.["kubectl.kubernetes.io/default-container"];
  const options = names.map((name) => [name, name]);
  return select(options, names.includes(preferred) ? preferred : names[0]);
}

export const fieldRow = (...fields) => h("div", { class: "fields" }, fields);

/** Returns a list of suggestions for the input. The caller must add it to the page. */
export function suggestions(input, values) {
  const list = h(
    "datalist",
    { id: newId() },
    values.map((value) => h("option", { value })),
  );
  input.setAttribute("list", list.id);
  return list;
}

export function clearFieldErrors(form) {
  for (const message of form.querySelectorAll(".field-error")) message.remove();
  for (const input of form.querySelectorAll("[aria-invalid]")) input.ariaInvalid = null;
}

/** Shows each cause of an API error below the input of that name. Returns false if one of them has no input. */
export function showFieldErrors(form, error) {
  const causes = error.body?.details?.causes ?? [];
  const inputs = causes.map(({ field = "" }) =>
    form.elements.namedItem(field.replace(/^(application|project|database)\.|\[.*/gs, "")),
  );
  if (!inputs.length || inputs.includes(null)) return false;
  for (const [index, input] of inputs.entries()) {
    input.ariaInvalid = "true";
    input.after(h("small", { class: "field-error", role: "alert" }, causes[index].message));
  }
  inputs[0].focus();
  return true;
}
