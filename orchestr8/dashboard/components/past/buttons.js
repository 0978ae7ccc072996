// The buttons that open the dialog of going back. Each offers its own choice of a moment.

import { action, api, dialog, duration, field, h } from "../../lib/ui.js";
import { select } from "../inputs.js";
import { TIME } from "../volume_actions.js";
import { readUnpaused } from "../workload_actions.js";
import { permissionsFor, readPlan, rewindPath, targetOf } from "./request.js";

/**
 * Loads the dialog only when it is needed, because it includes the YAML highlighter.
 * @type {(...all: Parameters<typeof import("./dialog.js").goBack>) => Promise<void>}
 */
export const goBack = async (...all) => (await import("./dialog.js")).goBack(...all);

export const revisionsPath = ({ kind, metadata: { namespace, name } }) =>
  `/orchestr8/v1/revisions/${[namespace, `${kind.toLowerCase()}s`, name].map(encodeURIComponent).join("/")}`;

export const timeInput = () => h("input", { type: "datetime-local", step: 1, required: true });

/** Returns a workload's Roll back button. Its dialog preselects revision `number`, or else the suggested one. */
export const rollBackButton = (workload, number) =>
  action("Roll back", {
    need: permissionsFor(targetOf(workload), { data: false }),
    run: () => rollBack(targetOf(workload), [workload], number),
  });

export const rollBackApplicationButton = (app) =>
  action("Roll back", {
    need: permissionsFor(targetOf(app), { data: false }),
    run: () => rollBack(targetOf(app), app.versionedWorkloads),
  });

async function rollBack(target, workloads, number) {
  const [{ versions, suggested }, { entries }] = await Promise.all([
    versionsOf(workloads),
    api.get(rewindPath(target)),
  ]);
  const points = entries.flatMap(({ point }) => (point ? [[point.id, describePoint(point)]] : []));
  if (!versions.length && !points.length) throw new Error(`${target.name} has no earlier revision.`);
  const option = ([value, text]) => h("option", { value }, text);
  const group = (label, options) => options.length > 0 && h("optgroup", { label }, options.map(option));
  const value = number ? `revision/${number}` : suggested;
  const moment = h(
    "select",
    { value },
    !value && option(["", "Choose a version"]),
    group("Only the version", versions),
    group("The version and the data", points),
  );
  const hint = points.length
    ? "To undo a migration, choose a version with its data."
    : "The data stays as it is, because there is no restore point. To take it back too, use the timeline.";
  const read = () => moment.value && { to: moment.value, data: points.some(([id]) => id === moment.value) };
  await goBack(target, { verb: "Roll back", choice: { controls: field("Go back to", moment, hint), read } });
}

/** Each service of a project has its own revisions, so the project can only name its previous release. */
async function versionsOf(workloads) {
  if (!workloads.length) return { versions: [], suggested: "" };
  if (workloads.length > 1) return { versions: [["previous", "The previous release"]], suggested: "previous" };
  const [, { revisions, suggested }] = await Promise.all([
    readUnpaused(workloads[0]),
    api.latest(revisionsPath(workloads[0])),
  ]);
  const versions = revisions
    .filter((each) => !each.isCurrent)
    .map((each) => [`revision/${each.number}`, `${each.version} (revision ${each.number}, ${healthText(each)})`]);
  return { versions, suggested: suggested ? `revision/${suggested}` : "" };
}

function describePoint({ takenAt, version, change, isDefault }) {
  const time = TIME.format(new Date(takenAt));
  return `${version || "unknown version"} with the data of ${time}, before ${change}${isDefault ? " (to undo a migration)" : ""}`;
}

/** @param {ApiObject} revision */
export function healthText({ healthySeconds, isOlder, isCurrent, outcome }) {
  if (outcome) return outcome === "rolled back" ? outcome : `${outcome} release`;
  if (healthySeconds)
    return `${isCurrent ? "" : "was "}healthy for ${isOlder ? "over " : ""}${duration(healthySeconds)}`;
  return healthySeconds === null || isOlder ? "health unknown" : "never healthy";
}

export function diffButton(workload, number) {
  const run = async () => {
    const [{ templates }, { diffView }] = await Promise.all([
      readPlan(targetOf(workload), { to: `revision/${number}`, data: false }),
      import("../diff.js"),
    ]);
    const title = `Changes from the current revision to ${number}`;
    const diffs = templates.map(({ present, earlier }) => diffView(present, earlier, { label: title }));
    await dialog({ title, body: diffs.length ? diffs : h("p", "The pod templates are the same."), wide: true });
  };
  return action("Diff", { run, writes: false });
}

export function restoreDatabaseButton({ metadata: { namespace, name } }) {
  const target = { namespace, kind: "database", name };
  const run = () => {
    const source = select([
      ["", "A time"],
      ["backup/latest", "The newest backup"],
    ]);
    const time = timeInput();
    const timeField = field("Time in your zone", time);
    const read = () => {
      timeField.hidden = time.disabled = Boolean(source.value);
      const to = source.value || time.value;
      return to && { to, data: true };
    };
    const choice = { controls: [field("Go back to", source), timeField], read };
    return goBack(target, { verb: "Restore", title: `Restore database ${name}`, choice });
  };
  return action("Restore", { need: permissionsFor(target, { data: true }), run });
}

/** Restores a deleted application as it was at `time`. Only the claims that were deleted get earlier data. */
export const restoreApplication = (namespace, name, time) =>
  goBack({ namespace, kind: "app", name }, { verb: "Restore", request: { to: time, data: false } });
