// Re-exports the library functions that pages use.

export { action } from "./action.js";
export { go, href, kindOf, objectHref, objectLink, path, requireKind } from "./addresses.js";
export { ApiError, api } from "./api.js";
export { isPaused } from "./connection.js";
export { dialog } from "./dialog.js";
export { clean, fill, h, svg } from "./dom.js";
export { clearFieldErrors, fieldError, showFieldErrors } from "./field_errors.js";
export { isKnownToBeAllowed, may, missingPermission } from "./permissions.js";
export { table } from "./table.js";
export { age, bytes, duration, now } from "./time.js";
export {
  announce,
  command,
  empty,
  facts,
  failure,
  field,
  meter,
  notice,
  quote,
  section,
  shortUserName,
  status,
  tabs,
} from "./widgets.js";
