// The table of a workload's revisions.

import { age, api, failure, fill, h, status, table } from "../lib/ui.js";
import { lines, muted, shortenDigest, textColumn } from "./object_parts.js";
import { diffButton, healthText, revisionsPath, rollBackButton } from "./past/buttons.js";
import { workloadState } from "./workload_state.js";

/** Returns a string that changes whenever the list of revisions may have changed. */
export const versionOf = (workload) =>
  workload && `${workload.status?.observedGeneration} ${workloadState(workload).word}`;

export function revisionList(page, workload) {
  const buttons = ({ number, isCurrent }) =>
    isCurrent
      ? h("span", { class: "badge" }, "current")
      : h("div", { class: "row buttons" }, diffButton(workload, number), rollBackButton(workload, number));
  const list = table({
    label: "Revisions",
    filter: false,
    key: (row) => row.number,
    empty: "There are no revisions yet.",
    columns: [
      textColumn("Revision", (row) => String(row.number), { sort: (row) => row.number }),
      {
        title: "Images",
        cell: (row) => [
          lines(row.images.map((image) => h("span", { class: "mono", title: image }, shortenDigest(image)))),
          row.changeCause && muted(row.changeCause),
        ],
      },
      { title: "Author", cell: (row) => row.author || muted("unknown") },
      { title: "Health", cell: (row) => status(row.healthySeconds && !row.outcome ? "ok" : "idle", healthText(row)) },
      { title: "Age", cell: (row) => age(row.since), sort: (row) => -Date.parse(row.since) },
      { title: "", cell: buttons },
    ],
  });
  const refusal = h("div");
  let rows = new Map(); // reuses unchanged rows, so that their buttons are not replaced under the pointer
  let newest = 0;
  async function refresh() {
    const turn = ++newest;
    try {
      const { revisions } = await api.get(revisionsPath(workload), { signal: page.signal });
      if (turn !== newest) return;
      revisions.sort((a, b) => b.number - a.number);
      rows = new Map(revisions.map((row) => [JSON.stringify(row), rows.get(JSON.stringify(row)) ?? row]));
      list.show([...rows.values()]);
      list.hidden = false;
      fill(refusal);
    } catch (error) {
      list.hidden = !rows.size;
      if (!page.signal.aborted) fill(refusal, failure(error));
    }
  }
  return {
    element: h("div", { class: "stack" }, refusal, list),
    refresh,
    times: () => [...rows.values()].map((row) => row.since),
  };
}
