// Restarts, scales and rolls back a workload, by the patches that kubectl sends.
// A workload needs only its kind, and namespace and name in its metadata.
import { action, api, command, dialog, duration, failure, field, fill, h, notice, now, path, say } from "../lib/ui.js";
import { named } from "./object_parts.js";

const RESTARTED_AT = "kubectl.kubernetes.io/restartedAt";
const PAUSED = "It is paused, so its pods would stay as they are. Resume it first.";

const pathOf = ({ kind, metadata }, subresource) => path(kind, metadata.namespace, metadata.name, subresource);

const patchRight = ({ kind, metadata: { namespace, name } }, subresource) => ({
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

export function healthText({ healthySeconds, isOlder, isCurrent }) {
  if (healthySeconds) return `${isCurrent ? "" : "was "}healthy for ${isOlder ? "over " : ""}${duration(healthySeconds)}`;
  return healthySeconds === null || isOlder ? "health unknown" : "never healthy";
}

async function refusePaused(workload) {
  if ((await api.get(pathOf(workload))).spec.paused) throw new Error(PAUSED);
}

export function restartButton(workload) {
  const { name } = workload.metadata;
  const run = async () => {
    await refusePaused(workload);
    const annotations = { [RESTARTED_AT]: new Date(now()).toISOString().replace(/\.\d+/, "") };
    await api.patch(pathOf(workload), { spec: { template: { metadata: { annotations } } } }, "strategic");
  };
  const confirm = h(
    "div",
    { class: "stack" },
    h("p", `Every pod of ${name} is replaced, as its update strategy says.`),
    command(`orchestr8 rollout restart ${named(workload)}`),
  );
  return action("Restart", { need: patchRight(workload), run, confirm, done: `${name} is being restarted.` });
}

export function deleteButton(workload) {
  const { namespace, name } = workload.metadata;
  const confirm = h(
    "div",
    { class: "stack" },
    h("p", `${workload.kind} ${name} is deleted, and its pods end. Its timeline can bring it back, with new pods.`),
    command(`orchestr8 delete ${named(workload)}`),
  );
  const run = () => api.delete(pathOf(workload), { propagationPolicy: "Background" }); // a Job would leave its pods
  const need = { verb: "delete", kind: workload.kind, namespace, name };
  return action("Delete", { need, run, confirm, danger: true, done: `${name} is deleted.` });
}

export function resumeButton(workload) {
  const run = () => api.patch(pathOf(workload), { spec: { paused: null } }, "strategic");
  return action("Resume", { need: patchRight(workload), run, done: `${workload.metadata.name} goes on.` });
}

export const scaleButton = (workload) =>
  action("Scale", { need: patchRight(workload, "scale"), run: () => scale(workload) });

async function scale(workload) {
  const { name, namespace } = workload.metadata;
  const [current, scalers] = await Promise.all([
    api.get(pathOf(workload)),
    api.get(path("HorizontalPodAutoscaler", namespace)).catch(() => ({ items: [] })), // only for a warning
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
    field("Replicas", input, "With 0, all its pods end."),
    scaler && notice("warn", `The autoscaler ${scaler.metadata.name} sets this number too, and will change it again.`),
    shown,
  );
  const run = () => api.patch(pathOf(workload, "scale"), { spec: { replicas: input.valueAsNumber } }, "merge");
  if (await dialog({ title: `Scale ${name}`, body, submit: "Scale", run })) say(`${name} is scaled to ${input.value}.`);
}

/** Returns the button that offers the earlier revisions, `number` or else the newest healthy one first. */
export const rollBackButton = (workload, number) =>
  action("Roll back", { need: patchRight(workload), run: () => rollBack(workload, number) });

async function rollBack(workload, number) {
  const { name } = workload.metadata;
  await refusePaused(workload);
  const earlier = (await api.get(revisionsPath(workload))).revisions.filter((each) => !each.isCurrent);
  if (!earlier.length) throw new Error(`${name} has no earlier revision.`);
  const option = (each) =>
    h("option", { value: each.number }, `${each.number}: ${each.images.join(", ")} (${healthText(each)})`);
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
      fill(shown, view, command(`orchestr8 rollback ${named(workload)} --to-revision ${chosen}`));
  }
  await load();
  const run = async () => {
    const way = await api.get(revisionsPath(workload, choice.value)); // anew: the annotations may have changed
    await api.patch(pathOf(workload), way.patch, way.patchType);
  };
  const hint = "Only the pod template goes back. Replicas, ConfigMaps and data stay.";
  const body = h("div", { class: "stack" }, field("Revision", choice, hint), shown);
  if (await dialog({ title: `Roll back ${name}`, body, submit: "Roll back", wide: true, run })) {
    say(`${name} returns to revision ${choice.value}.`);
  }
}

async function difference(workload, number) {
  const [way, { diffView }] = await Promise.all([api.get(revisionsPath(workload, number)), import("./diff.js")]);
  return diffView(way.present, way.earlier, { label: `From now to revision ${number}` });
}

export function differenceButton(workload, number) {
  const run = async () => {
    const body = await difference(workload, number);
    await dialog({ title: `From now to revision ${number}`, body, wide: true });
  };
  return action("Difference", { run, writes: false });
}
