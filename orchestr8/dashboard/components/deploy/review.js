// Asks the leader for the plan of a submitted form, shows it, and submits it (master/applications/form_route.py).

import { api, dialog, duration, h, notice, status, table } from "../../lib/ui.js";
import { diffView } from "../diff.js";
import { muted } from "../object_parts.js";
import { yamlView } from "../yaml.js";
import { COMMAND, valueAt } from "./controls.js";
import { withEarlierDataQuestion } from "./earlier_data.js";
import { asFormError, FIELDS, inFormWords } from "./words.js";

const EFFECTS = {
  offline: ["bad", "Offline"],
  delete: ["bad", "Deleted"],
  stop: ["warn", "Stopped"],
  neighbour: ["warn", "Shared"],
  replace: ["busy", "Replaced"],
  change: ["busy", "Changed"],
  create: ["ok", "Created"],
  wait: ["idle", "Waits"],
};
const ACTIONS = {
  create: ["ok", "New"],
  update: ["warn", "Update"],
  recreate: ["warn", "Run again"],
  delete: ["bad", "Delete"],
  keep: ["idle", "Unchanged"],
};
const SECRET_CHANGES = {
  added: ["", "a secret value"],
  replaced: ["a secret value", "a new secret value"],
  removed: ["a secret value", ""],
};
// The effects already say this.
const REPEATED = /is no longer served$|: the old pod stops first/;

const address = ({ namespace, name }) =>
  `/orchestr8/v1/app-forms/${[namespace, name].map(encodeURIComponent).join("/")}`;

/** With `correct`, the values are those of the user's failed change. */
export const readValues = (target, correct) => api.get(`${address(target)}?correct=${Boolean(correct)}`);

/** Resolves to the `element` that shows the plan, whether it `isEmpty`, and a function to `submit` it. */
export async function review(target, submission, values) {
  const ask = () => api.post(`${address(target)}/review`, submission);
  const plan = await withEarlierDataQuestion(submission, ask).catch(throwFormError);
  const settings = changedSettings(plan, submission, values);
  const hasNewFile = typeof submission.composeFile === "string";
  const order = Object.keys(EFFECTS);
  const effects = plan.effects.toSorted((one, other) => order.indexOf(one.action) - order.indexOf(other.action));
  const effect = ({ action, text }) => h("li", status(...EFFECTS[action]), h("span", text));
  const warnings = new Set(plan.warnings.filter((each) => !REPEATED.test(each)).map(inFormWords));
  const isEmpty = !effects.length && !settings.length && !hasNewFile;
  const element = h(
    "div",
    { class: "stack" },
    effects.length
      ? h("ul", { class: "steps effects", "aria-label": "What happens" }, effects.map(effect))
      : h("p", isEmpty ? "Nothing would change." : "Nothing stops or restarts."),
    [...warnings].map((each) => each && notice("warn", each)),
    settings.length > 0 && settingsTable(settings, Boolean(values)),
    hasNewFile &&
      values?.composeFile &&
      diffView(values.composeFile, submission.composeFile, { label: "Compose file" }),
    plan.steps.length > 0 &&
      h("details", h("summary", "Objects"), h("ul", { class: "steps", "aria-label": "Objects" }, plan.steps.map(step))),
  );
  const submit = () => api.post(address(target), { ...submission, reviewed: plan.token }).catch(throwFormError);
  return { element, isEmpty, submit };
}

/** Reviews and submits one change in a dialog. `change(spec)` edits a copy of the application's spec. */
export async function changeInDialog(target, title, change) {
  const values = await readValues(target);
  const spec = structuredClone(values.spec);
  change(spec);
  const { element, submit } = await review(target, { shown: values, spec }, values);
  return dialog({ title, body: element, submit: "Deploy", wide: true, run: submit });
}

/** Submits the user's failed change again, with the answer to the question that stopped it. */
export async function repeatWith(target, answer) {
  const values = await readValues(target, true);
  const submission = { shown: values, spec: values.spec, ...answer };
  const { element, submit } = await review(target, submission, values);
  return dialog({ title: `Deploy ${target.name} again`, body: element, submit: "Deploy", wide: true, run: submit });
}

/** @returns {never} */
function throwFormError(error) {
  throw error.name === "AbortError" ? error : asFormError(error);
}

function changedSettings({ before, after, variables }, submission, values) {
  const fields = FIELDS.map(({ path, label }) => [label, ...[before, after].map((spec) => describe(spec, path))]);
  const names = [...new Set([before.env, after.env, variables].flatMap((each) => Object.keys(each ?? {})))].toSorted();
  const variable = (name) => {
    const [old, wanted] = [before, after].map(({ env = {} }) => (Object.hasOwn(env, name) ? env[name] || '""' : ""));
    const [was, is] = SECRET_CHANGES[Object.hasOwn(variables, name) ? variables[name] : ""] ?? [];
    return [`Variable ${name}`, old || was || "", is || wanted];
  };
  const args = [values?.buildArgs, submission.buildArgs ?? values?.buildArgs].map((each) => pairsText(each ?? {}, "="));
  const rows = [...fields, ["Build arguments", ...args], ...names.map(variable)];
  return rows.filter(([, old, wanted]) => old !== wanted).map(([label, old, wanted]) => ({ label, old, wanted }));
}

const pairsText = (object, separator) =>
  Object.entries(object)
    .map((pair) => pair.join(separator))
    .join("\n");

function describe(spec, path) {
  const value = valueAt(spec, path);
  const item = (each) => {
    if (typeof each === "string") return each;
    const { path: mount, name, size, storageClass, schedule, command, replicas } = each;
    const pods = replicas !== undefined && `${replicas} pods`;
    return [mount ?? name, size, storageClass, schedule, command && COMMAND.show(command), pods]
      .filter(Boolean)
      .join(", ");
  };
  if (path.endsWith("Seconds")) return value ? duration(value) : "";
  if (Array.isArray(value)) return value.map(item).join("\n");
  if (path === "databases") return pairsText(value ?? {}, ": ");
  return value === true ? "yes" : String(value ?? "");
}

function settingsTable(settings, hasBefore) {
  const column = (title, key) => ({ title, class: "lines", cell: (row) => row[key] || muted("none") });
  const columns = [column("Setting", "label"), hasBefore && column("Now", "old"), column("Afterwards", "wanted")];
  const list = table({ label: "Settings", filter: false, key: ({ label }) => label, columns: columns.filter(Boolean) });
  list.show(settings);
  return list;
}

function step({ action, object, before, after }) {
  const title = `${object.kind} ${object.metadata.name}`;
  const details = h("details", h("summary", title, " ", status(...ACTIONS[action])));
  const draw = () =>
    details.append(
      action === "update" ? diffView(before, after, { label: title }) : yamlView(after || before, title, "group"),
    );
  details.addEventListener("toggle", draw, { once: true });
  return h("li", details);
}
