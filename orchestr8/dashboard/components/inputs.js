// Form controls.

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
