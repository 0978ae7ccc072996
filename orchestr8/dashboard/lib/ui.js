// Re-exports the library functions that pages use.

export { action } from "./action.js";
export { go, href, kindOf, objectHref, objectLink, path } from "./addresses.js";
export { api, ApiError } from "./api.js";
export { isPaused } from "./connection.js";
export { dialog } from "./dialog.js";
export { clean, fill, h, svg } from "./dom.js";
export { backUpButton, problemList } from "./problem_list.js";
export { may, missingPermission } from "./permissions.js";
export { table } from "./table.js";
export { age, bytes, duration, now } from "./time.js";
export {
  command,
  empty,
  facts,
  failure,
  field,
  meter,
  notice,
  quote,
  announce,
  section,
  status,
  tabs,
} from "./widgets.js";
