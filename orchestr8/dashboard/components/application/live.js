// Keeps an Application and the workloads that its status names up to date, for the tabs of its page.

import { failure, fill, h, path } from "../../lib/ui.js";
import { ROLLING_KINDS } from "../workload_state.js";
import { APPLICATION } from "./summary.js";

const NAMED_WORKLOADS_MAX = 6;

export const referenceOf = ({ kind, metadata }) => `${kind.toLowerCase()}/${metadata.name}`;

export class LiveApplication {
  /** @type {ApiObject} */
  spec = {};
  /** @type {ApiObject} */
  status = {};
  exists = false;
  createdAt = "";
  lists = new Map();
  drawers = [];

  constructor(namespace, name) {
    this.kind = APPLICATION.kind;
    this.metadata = { namespace, name };
  }

  /** @param {Page} page */
  async follow(page) {
    const { namespace, name } = this.metadata;
    let following;
    const keep = (object) => {
      [this.exists, this.spec, this.status] = [Boolean(object), object?.spec ?? {}, object?.status ?? {}];
      this.createdAt = object?.metadata.creationTimestamp ?? "";
      following = this.followWorkloads(page);
      this.draw();
    };
    await page.liveObject(APPLICATION, namespace, name, keep);
    await following;
  }

  /**
   * Follows each workload by its name, because the namespace may have hundreds of others. A browser can only watch a
   * limited number of lists, so a large project follows whole kinds.
   * @param {Page} page
   */
  followWorkloads(page) {
    const references = [...(this.status.workloads ?? []), ...this.databaseReferences];
    const follow = (reference) => {
      const [kind, name] = reference.split("/");
      if (this.lists.has(reference) || this.lists.has(kind)) return null;
      const isNamed = Math.max(references.length, this.lists.size) <= NAMED_WORKLOADS_MAX;
      const key = isNamed ? reference : kind;
      const query = isNamed ? `?${new URLSearchParams({ fieldSelector: `metadata.name=${name}` })}` : "";
      const keep = (items, error) => {
        this.lists.set(key, items);
        if (error && error.status !== 403) this.lists.delete(key); // the next change of the Application retries
        this.draw();
      };
      this.lists.set(key, []);
      return page.live(path(kind, this.metadata.namespace) + query, keep, { optional: true });
    };
    return Promise.all(references.map(follow));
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

  get databaseReferences() {
    return (this.status.databases ?? []).map((name) => `deployment/${name}`);
  }

  get databases() {
    return this.find(this.databaseReferences);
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
