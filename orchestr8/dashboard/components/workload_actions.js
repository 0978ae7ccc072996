// Restarts, scales and deletes a workload, using the same patches as kubectl.
// The functions need only the workload's kind, metadata.namespace and metadata.name.
import { action, announce, api, command, dialog, field, fill, h, notice, now, path } from "../lib/ui.js";
import { named } from "./object_parts.js";

const RESTARTED_AT = "kubectl.kubernetes.io/restartedAt";
const PAUSED = "The rollout is paused, so no pods would change. Resume it first.";

const pathOf = ({ kind, metadata }, subresource) => path(kind, metadata.namespace, metadata.name, subresource);

const patchPermission = ({ kind, metadata: { namespace, name } }, subresource) => ({
  verb: "patch",
  kind,
  namespace,
  name,
  subresource,
});

/** Resolves to the whole workload. Throws if its rollout is paused. */
export async function readUnpaused(workload) {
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
