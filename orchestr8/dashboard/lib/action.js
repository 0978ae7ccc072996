// Buttons that respect the user's permissions and the cluster's state, and explain why they are unavailable.

import { connectionState, watchConnection } from "./connection.js";
import { dialog } from "./dialog.js";
import { clean, h } from "./dom.js";
import { missingPermission } from "./permissions.js";
import { announce } from "./widgets.js";

const updates = new WeakMap();
let lastRefusal;

watchConnection(({ refusal }) => {
  if (refusal === lastRefusal) return;
  lastRefusal = refusal;
  for (const button of document.querySelectorAll("button")) updates.get(button)?.();
});

/**
 * Returns a button. It uses aria-disabled instead of `disabled`, so that keyboard and touch users can still get the
 * reason.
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
  let missing = "";
  let isRunning = false;
  const refusal = () => missing || (writes && connectionState().refusal) || "";
  const update = () => {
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
      if (error.name !== "AbortError") announce(error.message, "bad");
    }
    isRunning = false;
  };
  const button = h("button", { type: "button", class: danger ? "danger" : primary ? "primary" : null, onclick }, label);
  updates.set(button, update);
  update();
  check();
  return button;
}
