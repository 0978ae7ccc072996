// Builds buttons that follow the user's rights and the state of the cluster, and say why when they do not work.

import { connectionState, watchConnection } from "./connection.js";
import { dialog } from "./dialog.js";
import { clean, h } from "./dom.js";
import { missingRight } from "./rights.js";
import { say } from "./widgets.js";

const updates = new WeakMap();
let lastRefusal;

watchConnection(({ refusal }) => {
  if (refusal === lastRefusal) return;
  lastRefusal = refusal;
  for (const button of document.querySelectorAll("button")) updates.get(button)?.();
});

/** Returns a button. It is never `disabled`, because then neither keyboard nor finger could learn the reason. */
export function action(label, { need, run, confirm, danger, primary, done, writes = true }) {
  let missing = "", isRunning = false;
  const refusal = () => missing || (writes && connectionState().refusal) || "";
  const update = () => {
    button.ariaDisabled = refusal() ? "true" : null;
    if (refusal()) button.title = clean(refusal());
    else button.removeAttribute("title");
  };
  const check = async () => {
    missing = await missingRight(need);
    update();
  };
  const perform = async () => {
    const result = await run();
    if (done && result !== false) say(done);
  };
  const onclick = async () => {
    await check();
    if (refusal()) return say(refusal(), "warn");
    if (isRunning) return;
    isRunning = true;
    try {
      const body = typeof confirm === "string" ? h("p", confirm) : confirm;
      await (confirm ? dialog({ title: label, body, submit: label, danger, run: perform }) : perform());
    } catch (error) {
      if (error.name !== "AbortError") say(error.message, "bad");
    }
    isRunning = false;
  };
  const button = h("button", { type: "button", class: danger ? "danger" : primary ? "primary" : null, onclick }, label);
  updates.set(button, update);
  update();
  check();
  return button;
}
