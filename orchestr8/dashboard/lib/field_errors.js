// Shows the causes of an error below the inputs that they name.

import { h } from "./dom.js";
import { errorText } from "./error_text.js";

/** Returns an error in the API's format, so that it is shown below the input whose `name` is `field`. */
export const fieldError = (field, message) =>
  Object.assign(new Error(message), { body: { details: { causes: [{ field, message }] } } });

export function clearFieldErrors(form) {
  for (const message of form.querySelectorAll(".field-error")) message.remove();
  for (const input of form.querySelectorAll("[aria-invalid]")) input.ariaInvalid = null;
}

/** Shows each cause of an API error below its input. Returns false if one of them has no input. */
export function showFieldErrors(form, error) {
  const isTaken = error.body?.reason === "AlreadyExists" && error.body.details?.name === new FormData(form).get("name");
  const given = isTaken ? [{ field: "name", message: error.message }] : (error.body?.details?.causes ?? []);
  const causes = given.filter(({ field }) => field !== "hint");
  const inputs = causes.map(({ field = "" }) => inputFor(form, field));
  if (!inputs.length || inputs.includes(undefined)) return false;
  for (const [index, input] of inputs.entries()) {
    input.ariaInvalid = "true";
    input.after(h("small", { class: "field-error", role: "alert" }, errorText(causes[index].message)));
    input.closest("details")?.setAttribute("open", "");
  }
  inputs[0].focus();
  return true;
}

/** Returns the input for a field such as `spec.volumes[1].size`, or else the one for its nearest parent. */
function inputFor(form, field) {
  const name = field.replace(/^(application|project|database|metadata)\./, "");
  const parents = [...name.matchAll(/[.[]|$/g)].map(({ index }) => name.slice(0, index)).reverse();
  return parents.map((each) => form.elements.namedItem(each)).find((each) => each instanceof Element);
}
