// Buttons that are absent without the permission, and explain themselves while the connection blocks them.

import { connectionState, watchConnection } from "./connection.js";
import { dialog } from "./dialog.js";
import { clean, h } from "./dom.js";
import { errorText } from "./error_text.js";
import { isKnownToBeAllowed, missingPermission } from "./permissions.js";
import { announce } from "./widgets.js";

const updates = new WeakMap();
let lastRefusal;

watchConnection(({ refusal }) => {
  if (refusal === lastRefusal) return;
  lastRefusal = refusal;
  for (const button of document.querySelectorAll("button")) updates.get(button)?.();
});

/**
 * Returns a button. While it is blocked, it uses aria-disabled instead of `disabled`, so that keyboard and touch users
 * can still get the reason.
 * @param {string} label
 * @param {object} options
 * @param {() => unknown} options.run Performs the action. Returning false suppresses the `done` message.
 * @param {Permission | Permission[]} [options.need] The permissions that the action requires.
 * @param {string | Node} [options.confirm] The content of a confirmation dialog.
 * @param {string} [options.done] The message to show on success.
 * @param {boolean} [options.danger]
 * @param {boolean} [options.primary]
 * @param {boolean} [options.writes] Whether the action needs a quorum and a live connection.
 */
export function action(label, { need, run, confirm, danger, primary, done, writes = true }) {
  let missing = isKnownToBeAllowed(need) ? "" : "Your permissions are being checked.";
  let isRunning = false;
  const refusal = () => missing || (writes && connectionState().refusal) || "";
  const update = () => {
    if (missing) button.dataset.denied = clean(missing);
    else delete button.dataset.denied;
    button.ariaDisabled = refusal() ? "true" : null;
    if (refusal()) button.title = clean(refusal());
    else button.removeAttribute("title");
  };
  const check = async () => {
    missing = await missingPermission(need);
    update();
  };
  const perform = async () => {
    const result = await run();
    if (done && result !== false) announce(done);
  };
  const onclick = async () => {
    await check();
    if (refusal()) return announce(refusal(), "warn");
    if (isRunning) return;
    isRunning = true;
    try {
      const body = typeof confirm === "string" ? h("p", confirm) : confirm;
      await (confirm ? dialog({ title: label, body, submit: label, danger, run: perform }) : perform());
    } catch (error) {
      if (error.name !== "AbortError") announce(errorText(error.message), "bad");
    }
    isRunning = false;
  };
  const button = h("button", { type: "button", class: danger ? "danger" : primary ? "primary" : null, onclick }, label);
  updates.set(button, update);
  update();
  check();
  return button;
}
