// Shows the backup target and the state of the recovery key, with the buttons that change them.

import { action, api, facts, fill, h, notice, status } from "../../lib/ui.js";
import { muted } from "../object_parts.js";
import { ADMINISTRATOR } from "../volume_actions.js";
import { setUpBackupsButton, TARGET } from "./form.js";
import { saveRecoveryKey } from "./recovery_key.js";

const REFRESH_SECONDS = 10;

/**
 * Returns why the target does not protect the cluster, or "".
 * @param {ApiObject} described
 */
export function targetFault({ target, outage, ownership, copies }) {
  if (!target) return "There is no backup target, so the loss of a host loses its data.";
  if (outage) return `The backup target cannot be reached: ${outage.error}`;
  if (ownership.cause) return `${ownership.cause[0].toUpperCase()}${ownership.cause.slice(1)}.`;
  return copies?.problem ? `The cluster's state cannot be copied to the backup target: ${copies.problem}` : "";
}

/** Returns an element for administrators. `onChange` is called after they change the target. */
export function targetSummary(page, onChange = () => {}) {
  const box = h("div", { class: "stack" }, muted("Loading…"));
  const changed = () => Promise.all([refresh(), onChange()]);
  async function refresh() {
    const described = await api.get(TARGET, { signal: page.signal }).catch((error) => error);
    if (described instanceof Error) return fill(box, notice("warn", `The target cannot be read: ${described.message}`));
    const { target, lock, isRecoveryKeySaved } = described;
    const fault = targetFault(described);
    const saveKey = () => saveRecoveryKey(target?.address).then(refresh);
    fill(
      box,
      fault && notice(target ? "bad" : "warn", fault),
      facts([
        ["Address", target && h("code", target.address)],
        ["Lock", lock && describeLock(lock)],
        ["Recovery key", isRecoveryKeySaved ? status("ok", "Saved") : status("warn", "Not confirmed as saved")],
      ]),
      h(
        "div",
        { class: "row" },
        setUpBackupsButton(changed, target ? "Change the target" : undefined),
        action("Save the recovery key", { need: ADMINISTRATOR, run: saveKey }),
        target && removeButton(changed),
      ),
    );
  }
  page.every(REFRESH_SECONDS, refresh); // not awaited, because the master asks the leader
  return box;
}

/** @param {ApiObject} lock */
function describeLock({ days, reason, error, weakenedAt }) {
  if (!days) return `None, so an intruder on any host can delete the backups: ${reason}`;
  if (weakenedAt) return status("bad", "Weakened: see Problems");
  return error ? `${days} days, but its renewal failed: ${error}` : `${days} days`;
}

const removeButton = (onChange) =>
  action("Stop backups", {
    need: ADMINISTRATOR,
    danger: true,
    confirm: "Nothing will be backed up any more. The backups in the target are kept.",
    run: () => api.post(`${TARGET}/remove`).then(onChange),
    done: "The cluster has no backup target now.",
  });
