// Keeps an Application and the workloads that its status names up to date, for the tabs of its page.

import { failure, fill, h, path } from "../../lib/ui.js";
import { ROLLING_KINDS } from "../workload_state.js";
import { APPLICATION } from "./summary.js";

export const referenceOf = ({ kind, metadata }) => `${kind.toLowerCase()}/${metadata.name}`;

export class LiveApplication {
  /** @type {ApiObject} */
  spec = {};
  /** @type {ApiObject} */
  status = {};
  exists = false;
  lists = new Map();
  drawers = [];

  constructor(namespace, name) {
    this.kind = APPLICATION.kind;
    this.metadata = { namespace, name };
  }

  /** @param {Page} page */
  async follow(page) {
    const { namespace, name } = this.metadata;
    const followKind = (kind) => {
      const keep = (items) => {
        this.lists.set(kind, items);
        this.draw();
      };
      return page.live(path(kind, namespace), keep, { optional: true });
    };
    const keep = (object) => {
      [this.exists, this.spec, this.status] = [Boolean(object), object?.spec ?? {}, object?.status ?? {}];
      this.draw();
    };
    await Promise.all([
      page.liveObject(APPLICATION, namespace, name, keep),
      ...[...ROLLING_KINDS, "CronJob", "Job"].map(followKind),
    ]);
  }

  /** The main workload comes first. */
  get workloads() {
    return this.find(this.status.workloads ?? []);
  }

  /** Workers made with --from are left out, because they take their version from the main workload. */
  get versionedWorkloads() {
    return this.workloads.filter(
      ({ kind, metadata }) => ROLLING_KINDS.includes(kind) && !metadata.labels?.["orchestr8.io/follows"],
    );
  }

  get databases() {
    return this.find((this.status.databases ?? []).map((name) => `deployment/${name}`));
  }

  find(references) {
    const all = new Map([...this.lists.values()].flat().map((each) => [referenceOf(each), each]));
    return references.flatMap((each) => all.get(each) ?? []);
  }

  draw() {
    for (const draw of this.drawers) draw();
  }

  /** Calls `draw()` now and after each change. */
  watch(draw) {
    this.drawers.push(draw);
    draw();
  }

  /** Returns an element with the result of `draw()`. It is redrawn only when the result of `inputs()` changes. */
  view(inputs, draw) {
    const box = h("div", { class: "stack" });
    let shown;
    this.watch(async () => {
      const key = JSON.stringify([inputs()]);
      if (key === shown) return;
      shown = key;
      const content = await Promise.resolve(draw()).catch(failure);
      if (key === shown) fill(box, content);
    });
    return box;
  }
}
