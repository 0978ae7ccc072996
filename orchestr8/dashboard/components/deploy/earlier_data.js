// Asks before a deployment creates a claim whose name has the data of a deleted claim.

import { api, command, dialog, field, h, notice } from "../../lib/ui.js";

/** Resolves to whether to go on: no new claim of the plan has such data, or the user wants it to start empty. */
export async function confirmEmptyClaims(namespace, plan, accepted) {
  const names = plan.steps
    .filter(({ action, object }) => action === "create" && object.kind === "PersistentVolumeClaim")
    .map(({ object }) => object.metadata.name)
    .filter((name) => !accepted.has(name));
  const body = [];
  for (const name of names) {
    const { found, unread } = await api.get(`/orchestr8/v1/earlier-data/${namespace}/${encodeURIComponent(name)}`);
    if (found.length) body.push(describe(namespace, name, found));
    else if (unread.length)
      body.push(notice("warn", `Cannot read ${unread.join(" or ")}, which may have data of ${name}.`));
  }
  if (body.length) {
    body.push(field("Start without this data", h("input", { type: "checkbox", required: true })));
    const options = { title: "Deploy with empty volumes?", body, submit: "Deploy empty", danger: true, wide: true };
    if (!(await dialog({ ...options, run: () => {} }))) return false;
  }
  for (const name of names) accepted.add(name);
  return true;
}

function describe(namespace, name, found) {
  const [{ volume, source }] = found;
  const places = found.map(({ description }) => description).join("\n");
  return h(
    "div",
    { class: "stack" },
    notice(
      "warn",
      `The claim ${name} would start empty, but the data of a deleted claim with that name is in:\n${places}`,
    ),
    h(
      "p",
      volume ? "To keep that data, cancel, run this command, and deploy again:" : "To restore it after deploying:",
    ),
    command(
      volume
        ? `orchestr8 revert pvc/${name} -n ${namespace}`
        : `orchestr8 volume restore ${name} -n ${namespace} --from ${source}`,
    ),
  );
}
