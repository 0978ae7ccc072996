// Sets the backup target, with the same request as `orchestr8 backup target set`.

import { action, announce, api, dialog, field, fill, h, notice } from "../../lib/ui.js";
import { select } from "../inputs.js";
import { ADMINISTRATOR, followOperation } from "../volume_actions.js";
import { KINDS } from "./kinds.js";
import { saveRecoveryKey } from "./recovery_key.js";

export const TARGET = "/orchestr8/v1/backups/target";
const CREDENTIAL = "credentials.";
const MOVING = "A new address starts without backups. The earlier ones stay where they are, and are no longer offered.";

/** `onChange` is called once the target has been set. */
export const setUpBackupsButton = (onChange, label = "Set up backups") =>
  action(label, { need: ADMINISTRATOR, run: () => editTarget(onChange) });

async function editTarget(onChange) {
  const { target, location, isRecoveryKeySaved } = await api.latest(TARGET);
  const kinds = Object.entries(KINDS).map(([scheme, { label }]) => [scheme, label]);
  const kind = select(kinds, location?.scheme);
  const [inputs, progress] = [h("div", { class: "stack" }), h("div", { role: "status" })];
  const isSameKind = () => kind.value === location?.scheme;
  const drawInputs = () => fill(inputs, KINDS[kind.value].fields(isSameKind() ? location : undefined));
  kind.onchange = drawInputs;
  drawInputs();
  const takeOver = h("input", { type: "checkbox", name: "takeOver" });
  const takeOverField = field("Take the target over", takeOver, "This stops the backups of the other cluster.");
  takeOverField.hidden = true;
  let address = "";

  async function run(form) {
    const values = readValues(form);
    const spell = (each) => KINDS[kind.value].address(each);
    // Another spelling of the same place would count as a new target, without backups.
    address = isSameKind() && spell(values) === spell(initial) ? target.address : spell(values);
    const body = {
      address,
      secret: isSameKind() ? target.secret : "",
      // A session token belongs to one access key, so a new key must not inherit it.
      credentials: {
        ...(values[`${CREDENTIAL}AWS_ACCESS_KEY_ID`] && { AWS_SESSION_TOKEN: "" }),
        ...credentialsOf(values),
      },
      takeOver: takeOver.checked,
      lockDays: values.lockDays ? Number(values.lockDays) : null,
    };
    fill(progress, notice("busy", "Testing the target, which can take three minutes. It is saved only if it works."));
    try {
      const { warning } = await followOperation(`${TARGET}/set`, { body });
      announce(`The backup target is set. ${warning ?? ""}`.trim(), warning ? "warn pinned" : "ok");
    } catch (error) {
      if (error.body?.details?.causes?.some((each) => each.field === takeOver.name)) takeOverField.hidden = false;
      throw error;
    } finally {
      fill(progress);
    }
    onChange();
  }

  const body = [field("Kind", kind), inputs, takeOverField, target && notice("idle", MOVING), progress];
  const closed = dialog({ title: "Backup target", body, submit: "Test and save", run });
  const initial = readValues(kind.form);
  if ((await closed) && !isRecoveryKeySaved && (await saveRecoveryKey(address))) onChange();
}

const readValues = (form) =>
  Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));

/** ssh rejects a private key without its final newline. */
const credentialsOf = (values) =>
  Object.fromEntries(
    Object.entries(values)
      .filter(([name, value]) => name.startsWith(CREDENTIAL) && value)
      .map(([name, value]) => [name.slice(CREDENTIAL.length), value.includes("\n") ? `${value}\n` : value]),
  );
