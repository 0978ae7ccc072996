// The choice of data in the Roll back dialog, with the same requests as `orchestr8 rollback --to-point`.

import { api, command, failure, field, fill, h, notice, quote } from "../lib/ui.js";
import { muted, named } from "./object_parts.js";
import { followOperation, TIME } from "./volume_actions.js";

const address = (route, { kind, metadata }) =>
  `/orchestr8/v1/${route}/${[metadata.namespace, `${kind.toLowerCase()}s`, metadata.name].map(encodeURIComponent).join("/")}`;

/** Resolves to the workload's restore points, newest first. A user who may not list them has none. */
export const restorePoints = (workload) =>
  api.get(address("restore-points", workload)).then(
    ({ points }) => points,
    (error) => ([403, 404].includes(error.status) ? [] : Promise.reject(error)),
  );

export class DataChoice {
  preview = h("div", { class: "stack", "aria-live": "polite" });
  progress = h("div");

  /** `onchange` is called when the user chooses a restore point or the present data. */
  constructor(workload, points, onchange) {
    this.workload = workload;
    const option = ({ id, takenAt, images, change, isDefault }) => {
      const when = `${TIME.format(new Date(takenAt))}${isDefault ? " (suggested)" : ""}`;
      return h("option", { value: id }, `${when}: ${images.join(", ") || "unknown image"}, before ${change}`);
    };
    const changed = () => {
      onchange();
      this.review();
    };
    const keep = h("option", { value: "" }, "Keep the present data");
    this.select = h("select", { onchange: changed }, keep, points.map(option));
    const hint = "To undo a migration, choose a restore point. It sets both the image and the data.";
    this.element = h("div", { class: "stack" }, field("Data", this.select, hint), this.preview, this.progress);
  }

  get point() {
    return this.select.value;
  }

  async review() {
    const { point, workload } = this;
    this.plan = null;
    fill(this.preview, point && muted("Checking what will change…"));
    if (!point) return;
    const plan = await api.get(`${address("rollback", workload)}?point=${point}`).catch((error) => error);
    if (point !== this.point) return;
    if (plan instanceof Error) return fill(this.preview, failure(plan));
    this.plan = plan;
    this.consent = h("input", { type: "checkbox", required: true });
    fill(
      this.preview,
      consequences(workload, plan),
      command(`orchestr8 rollback ${named(workload)} --to-point ${quote(point)}`),
      field("Discard these writes", this.consent),
    );
  }

  describeResult() {
    const [{ name }, left] = [this.workload.metadata, leftData(this.plan)];
    return left.length ? [`${name} was rolled back.`, ...left].join(" ") : `${name} and its data were rolled back.`;
  }

  /** Runs the rollback that the user has reviewed. */
  async rollBack() {
    if (!this.plan) throw new Error("Wait until the restore point has been checked, or choose another one.");
    const body = { revision: 0, point: this.point, token: this.plan.token };
    const report = (text) =>
      fill(this.progress, notice("busy", `Rolling back: ${text}. It continues if you close this.`));
    this.select.disabled = true;
    report("starting");
    try {
      await followOperation(address("rollback", this.workload), { body, report });
    } finally {
      this.select.disabled = false;
      fill(this.progress);
    }
  }
}

const leftData = ({ skipped, kept = [] }) => [
  ...Object.entries(skipped).map(([name, reason]) => `Claim ${name} is not rolled back: ${reason}.`),
  ...kept.map((each) => `The ${each} is not rolled back.`),
];

function consequences({ metadata }, plan) {
  const { revision, images, takenAt, change, claims, restarted, newerImages } = plan;
  const files = (changes) =>
    changes ? ` (files: ${changes.modified} modified, ${changes.added} added, ${changes.deleted} deleted)` : "";
  const since = TIME.format(new Date(takenAt));
  const sentences = [
    `${metadata.name} returns to revision ${revision} (${images.join(", ")}), with the data from before ${change}.`,
    ...claims.map(({ name, changes }) => `Claim ${name} loses all writes since ${since}${files(changes)}.`),
    ...leftData(plan),
    restarted.length > 0 && `These workloads restart: ${restarted.join(", ")}.`,
    ...newerImages.map((name) => `${name} also has a newer image, and will run it on the old data.`),
    "The present data is kept as a new restore point.",
  ];
  return notice("warn", sentences.filter(Boolean).join("\n"));
}
