// Hands over the recovery key, and has the user prove that they have a copy (master/cluster_backups/saved_key.py).

import { action, announce, api, dialog, field, fill, h, notice, path } from "../../lib/ui.js";
import { download } from "../download.js";
import { textInput } from "../inputs.js";

const CONFIRM = "/orchestr8/v1/backups/recovery-key/confirm";

async function readKey() {
  const { data } = await api.latest(path("Secret", "kube-system", "orchestr8-recovery-key"));
  return atob(data.key);
}

/** Resolves to whether the user has confirmed their copy. `address` is that of the backup target, if there is one. */
export async function saveRecoveryKey(address = "") {
  const shown = h("div");
  const show = async () => fill(shown, h("p", { class: "mono" }, await readKey()));
  const save = async () => download("recovery.key", new Blob([`${await readKey()}\n`]));
  const copy = textInput({ name: "recoveryKey", required: true, class: "mono" });
  const body = [
    notice("warn", "No backup can be read without this key. Anyone who has it and a backup controls the cluster."),
    h("p", "Keep it outside the cluster, such as in a password manager, with the backup target's address and keys."),
    address && h("p", "The address is ", h("code", address)),
    h(
      "div",
      { class: "row" },
      action("Download the key", { run: save, writes: false }),
      action("Show the key", { run: show, writes: false }),
    ),
    shown,
    field("Your saved copy", copy, "Paste the key from the place where you keep it."),
  ];
  const run = () => api.post(CONFIRM, { recoveryKey: copy.value });
  const isSaved = await dialog({ title: "Save the recovery key", body, submit: "Check my copy", run });
  if (isSaved) announce("Your copy of the recovery key is correct.");
  return isSaved;
}
