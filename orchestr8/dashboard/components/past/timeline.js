// The timeline of an application, a workload or a database (master/past/timeline.py), with a way back from each entry.

import { action, api, field, fill, h, notice, section, status, table } from "../../lib/ui.js";
import { textColumn } from "../object_parts.js";
import { TIME } from "../volume_actions.js";
import { goBack, timeInput } from "./buttons.js";
import { permissionsFor, rewindPath, rewinds } from "./request.js";

const REFRESH_SECONDS = 10; // each request contacts the nodes that have the volumes
const OUTCOME_TONES = { current: "ok", failed: "bad" };

const format = (time) => TIME.format(new Date(time));

/**
 * Resolves to the timeline. `onEntries` receives each new list, newest first.
 * @param {Page} page
 * @param {RewindTarget} target
 * @param {(entries: ApiObject[]) => unknown} [onEntries]
 */
export async function pastTimeline(page, target, onEntries) {
  const list = table({
    label: "Timeline",
    key: ({ time, text }) => time + text,
    empty: "Nothing has changed in the last seven days.",
    columns: [
      { title: "Time", cell: ({ time }) => format(time), sort: ({ time }) => Date.parse(time) },
      textColumn("Type", ({ type }) => type),
      { title: "What", cell: describe },
      textColumn("Author", ({ author = "" }) => author),
      { title: "", cell: (entry) => entry.to && h("div", { class: "row buttons" }, entryButton(target, entry)) },
    ],
  });
  const time = timeInput();
  const run = () =>
    time.reportValidity() && goBack(target, { verb: "Rewind", request: { to: time.value, data: true } });
  const preview = action("Preview rewind", { need: permissionsFor(target, { data: true }), run });
  const notices = h("div", { class: "stack" });
  const root = h(
    "div",
    { class: "stack" },
    notices,
    section("Any second", field("Time in your zone", time), h("div", preview)),
    section("Releases, changes and restore points", list),
  );
  let rows = new Map(); // reuses unchanged rows, so that their buttons are not replaced under the pointer
  let newest = 0;
  async function refresh() {
    const turn = ++newest;
    const { entries, warnings } = await api.get(rewindPath(target), { signal: page.signal });
    if (turn !== newest) return;
    rows = new Map(entries.map((each) => [JSON.stringify(each), rows.get(JSON.stringify(each)) ?? each]));
    list.show([...rows.values()]);
    notices.hidden = !warnings.length;
    fill(
      notices,
      warnings.map((each) => notice("warn", each)),
    );
    onEntries?.(entries);
  }
  await page.every(REFRESH_SECONDS, () => (root.isConnected || !newest) && refresh());
  // The next periodic refresh reports a failure.
  rewinds.addEventListener("finished", () => refresh().catch(() => {}), { signal: page.signal });
  return root;
}

/** @param {ApiObject} entry */
const describe = ({ text, outcome }) => [text, outcome && [" ", status(OUTCOME_TONES[outcome] ?? "idle", outcome)]];

/**
 * @param {RewindTarget} subject
 * @param {ApiObject} entry
 */
function entryButton(subject, { type, time, to, database }) {
  const target = database ? { ...subject, kind: "database", name: database } : subject;
  const [need, request] = [permissionsFor(target, { data: true }), { to, data: true }];
  if (["rollback", "restore", "import"].includes(type)) {
    const title = `Undo the ${type} of ${target.name} from ${format(time)}`;
    return action("Undo", { need, run: () => goBack(target, { verb: "Undo", title, request }) });
  }
  const label = type === "restore point" ? "Rewind to here" : "Rewind to before";
  return action(label, { need, run: () => goBack(target, { verb: "Rewind", request }) });
}
