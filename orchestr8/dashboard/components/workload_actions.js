// Restarts, scales and rolls back a workload, using the same patches as kubectl.
// The functions need only the workload's kind, metadata.namespace and metadata.name.
import {
  action,
  announce,
  api,
  command,
  dialog,
  duration,
  failure,
  field,
  fill,
  h,
  notice,
  now,
  path,
} from "../lib/ui.js";
import { named, shortenDigest } from "./object_parts.js";
import { DataChoice, restorePoints } from "./restore_points.js";

const RESTARTED_AT = "kubectl.kubernetes.io/restartedAt";
const PAUSED = "The rollout is paused, so no pods would change. Resume it first.";
const NO_POINTS =
  "The data stays as it is, because there is no restore point that you can use. A restore point is created when the " +
  "image changes, if the volume's storage class has snapshots. To go back to a backup, use Restore under Volumes.";

const pathOf = ({ kind, metadata }, subresource) => path(kind, metadata.namespace, metadata.name, subresource);

const patchPermission = ({ kind, metadata: { namespace, name } }, subresource) => ({
  verb: "patch",
  kind,
  namespace,
  name,
  subresource,
});

export function revisionsPath({ kind, metadata }, ...more) {
  const parts = [metadata.namespace, `${kind.toLowerCase()}s`, metadata.name, ...more];
  return `/orchestr8/v1/revisions/${parts.map(encodeURIComponent).join("/")}`;
}

/** @param {ApiObject} revision */
export function healthText({ healthySeconds, isOlder, isCurrent, outcome }) {
  if (outcome) return `${outcome} release`;
  if (healthySeconds)
    return `${isCurrent ? "" : "was "}healthy for ${isOlder ? "over " : ""}${duration(healthySeconds)}`;
  return healthySeconds === null || isOlder ? "health unknown" : "never healthy";
}

/** Resolves to the whole workload. Throws if its rollout is paused. */
async function readUnpaused(workload) {
  const live = await api.get(pathOf(workload));
  if (live.spec.paused) throw new Error(PAUSED);
  return live;
}

export function restartButton(workload) {
  const { name } = workload.metadata;
  const run = async () => {
    await readUnpaused(workload);
    const annotations = { [RESTARTED_AT]: new Date(now()).toISOString().replace(/\.\d+/, "") };
    await api.patch(pathOf(workload), { spec: { template: { metadata: { annotations } } } }, "strategic");
  };
  const confirm = h(
    "div",
    { class: "stack" },
    h("p", `Every pod of ${name} will be replaced according to its update strategy.`),
    command(`orchestr8 rollout restart ${named(workload)}`),
  );
  return action("Restart", { need: patchPermission(workload), run, confirm, done: `${name} is restarting.` });
}

export function deleteButton(workload) {
  const { namespace, name } = workload.metadata;
  const confirm = h(
    "div",
    { class: "stack" },
    h(
      "p",
      `${workload.kind} ${name} and its pods will be deleted. You can restore it from its timeline, with new pods.`,
    ),
    command(`orchestr8 delete ${named(workload)}`),
  );
  // Without a propagation policy, deleting a Job would orphan its pods.
  const run = () => api.delete(pathOf(workload), { propagationPolicy: "Background" });
  const need = { verb: "delete", kind: workload.kind, namespace, name };
  return action("Delete", { need, run, confirm, danger: true, done: `${name} was deleted.` });
}

export function resumeButton(workload) {
  const run = () => api.patch(pathOf(workload), { spec: { paused: null } }, "strategic");
  return action("Resume", { need: patchPermission(workload), run, done: `${workload.metadata.name} was resumed.` });
}

export const scaleButton = (workload) =>
  action("Scale", { need: patchPermission(workload, "scale"), run: () => scale(workload) });

async function scale(workload) {
  const { name, namespace } = workload.metadata;
  const [current, scalers] = await Promise.all([
    api.get(pathOf(workload)),
    api.get(path("HorizontalPodAutoscaler", namespace)).catch(() => ({ items: [] })), // only needed for a warning
  ]);
  const scaler = scalers.items.find(
    ({ spec }) => spec.scaleTargetRef.kind === workload.kind && spec.scaleTargetRef.name === name,
  );
  const shown = h("div");
  const showCommand = () =>
    fill(shown, command(`orchestr8 scale ${named(workload)} --replicas ${Number(input.value)}`));
  const input = h("input", { type: "number", min: 0, step: 1, required: true, oninput: showCommand });
  input.value = current.spec.replicas ?? 1;
  showCommand();
  const body = h(
    "div",
    { class: "stack" },
    field("Replicas", input, "0 stops all pods."),
    scaler &&
      notice("warn", `The autoscaler ${scaler.metadata.name} manages the replica count and will override this value.`),
    shown,
  );
  const run = () => api.patch(pathOf(workload, "scale"), { spec: { replicas: input.valueAsNumber } }, "merge");
  if (await dialog({ title: `Scale ${name}`, body, submit: "Scale", run }))
    announce(`${name} was scaled to ${input.value}.`);
}

/** Returns the Roll back button. Its dialog preselects revision `number`, or else the newest good one. */
export const rollBackButton = (workload, number) =>
  action("Roll back", { need: patchPermission(workload), run: () => rollBack(workload, number) });

export async function rollBack(workload, number) {
  const { name } = workload.metadata;
  const { spec } = await readUnpaused(workload);
  const [{ revisions }, points] = await Promise.all([api.get(revisionsPath(workload)), restorePoints(workload)]);
  const earlier = revisions.filter((each) => !each.isCurrent);
  if (!earlier.length) throw new Error(`${name} has no earlier revision.`);
  const option = (each) =>
    h(
      "option",
      { value: each.number },
      `${each.number}: ${each.images.map(shortenDigest).join(", ")} (${healthText(each)})`,
    );
  const choice = h(
    "select",
    { onchange: () => load().catch((error) => fill(shown, failure(error))) },
    earlier.map(option),
  );
  if (number) choice.value = number;
  const shown = h("div", { class: "stack" });
  async function load() {
    const chosen = choice.value;
    const view = await difference(workload, chosen);
    if (chosen === choice.value)
      fill(shown, view, command(`orchestr8 rollout undo ${named(workload)} --to-revision ${chosen}`));
  }
  await load();
  const run = async () => {
    if (data.point) return data.rollBack();
    const rollback = await api.get(revisionsPath(workload, choice.value)); // fetched again because annotations may change
    if (rollback.refusal) throw new Error(rollback.refusal);
    await api.patch(pathOf(workload), rollback.patch, rollback.patchType);
  };
  const hint = "Only the pod template is rolled back. Replicas, ConfigMaps and data are unchanged.";
  const templateOnly = h("div", { class: "stack" }, field("Revision", choice, hint), shown);
  const slot = h("div", templateOnly);
  const data = new DataChoice(workload, points, () => fill(slot, !data.point && templateOnly));
  const hasData = spec.volumeClaimTemplates || spec.template.spec.volumes?.some((each) => each.persistentVolumeClaim);
  const body = h("div", { class: "stack" }, points.length ? data.element : hasData && notice("idle", NO_POINTS), slot);
  if (await dialog({ title: `Roll back ${name}`, body, submit: "Roll back", wide: true, run })) {
    announce(data.point ? data.describeResult() : `${name} is rolling back to revision ${choice.value}.`);
  }
}

async function difference(workload, number) {
  const [rollback, { diffView }] = await Promise.all([api.get(revisionsPath(workload, number)), import("./diff.js")]);
  return diffView(rollback.present, rollback.earlier, { label: `Changes from the current revision to ${number}` });
}

export function diffButton(workload, number) {
  const run = async () => {
    const body = await difference(workload, number);
    await dialog({ title: `Changes from the current revision to ${number}`, body, wide: true });
  };
  return action("Diff", { run, writes: false });
}
