// The dialog of every way back: the plan, the shared parts, the confirmation, the progress and the result.

import { modal } from "../../lib/dialog.js";
import { announce, bytes, command, field, fill, h, notice } from "../../lib/ui.js";
import { muted } from "../object_parts.js";
import { cancelOperation, operationAddress, startAndFollow } from "../operation_stream.js";
import { inDashboardWords } from "./advice.js";
import { commandFor, parametersOf, readPlan, rewindPath, rewinds } from "./request.js";
import { planView, refusalView, resultView, warningsView } from "./views.js";

/** @type {Record<RewindVerb, {noun: string, done: string}>} */
const WORDS = {
  "Roll back": { noun: "rollback", done: "was rolled back" },
  Rewind: { noun: "rewind", done: "was rewound" },
  Restore: { noun: "restore", done: "was restored" },
  Undo: { noun: "undo", done: "was restored by the undo" },
};

// It is outside the page, so that it survives navigation.
const background = h("section", { class: "background-work stack", "aria-label": "Operations in the background" });

const button = (label, onclick) => h("button", { type: "button", onclick }, label);

/**
 * Opens the dialog with a `request`, or with a `choice` whose controls give one.
 * @param {RewindTarget} target
 * @param {{verb: RewindVerb, title?: string, request?: RewindRequest, choice?: RewindChoice}} options
 */
export function goBack(target, { verb, title = `${verb} ${target.name}`, request, choice }) {
  const dialog = new RewindDialog(target, verb, title, choice);
  dialog.review(request ?? choice?.read());
  dialog.open();
}

class RewindDialog {
  controls = h("div", { class: "stack" });
  shared = h("div", { class: "stack" });
  body = h("div", { class: "stack", "aria-live": "polite" });
  buttons = h("div", { class: "row end" });
  note = h("div", { class: "card row" });
  /** @type {HTMLDialogElement | null} */
  element = null;
  /** @type {RewindRequest | null} */
  request = null;
  /** @type {ApiObject | null} The plan that the submit button runs. */
  plan = null;
  /** The progress or the result, once the operation has started. */
  state = { tone: "", text: "" };
  isRunning = false;

  /** @param {RewindChoice} [choice] */
  constructor(target, verb, title, choice) {
    this.target = target;
    this.verb = verb;
    this.title = title;
    fill(this.controls, choice?.controls);
    this.controls.onchange = () => this.review(choice?.read());
    const onsubmit = (event) => {
      event.preventDefault();
      if (this.plan) this.run(this.request, this.plan);
    };
    this.form = h("form", { class: "stack rewind", onsubmit }, this.controls, this.shared, this.body, this.buttons);
  }

  open() {
    const element = modal(this.title, this.form, "wide");
    // A page also redraws itself with this event, for example when the operation has restored its subject.
    const leave = (event) => event.isTrusted && element.close();
    addEventListener("hashchange", leave);
    element.addEventListener("close", () => {
      removeEventListener("hashchange", leave);
      this.element = null;
      if (this.isRunning) this.showNote();
    });
    this.element = element;
    this.note.remove();
  }

  closeButton(label) {
    return button(label, () => this.element?.close());
  }

  /** Plans a request. A change of the included parts keeps their checkboxes, even if the new plan fails. */
  async review(request, { keepsShared = false } = {}) {
    [this.request, this.plan] = [request, null];
    if (!keepsShared) fill(this.shared);
    fill(this.body, request && muted("Checking what will change…"));
    fill(this.buttons, this.closeButton("Cancel"));
    if (!request) return;
    const plan = await readPlan(this.target, request).catch((error) => error);
    if (request !== this.request) return;
    if (plan instanceof Error) return fill(this.body, refusalView(plan.message));
    fill(this.shared, plan.shared.length > 0 && this.sharedParts(plan));
    if (plan.refusal) return fill(this.body, refusalView(plan.refusal));
    const goTo = (to) => {
      fill(this.controls); // they no longer describe the request
      this.review({ ...request, to, data: true });
    };
    const discards = request.data && plan.data.length > 0;
    this.plan = plan;
    fill(
      this.body,
      planView(plan, goTo),
      command(commandFor(this.target, request)),
      discards && field("Set these writes aside", h("input", { type: "checkbox", required: true })),
    );
    this.buttons.append(h("button", { class: discards ? "danger" : "primary" }, this.verb));
  }

  sharedParts({ scope, shared }) {
    const checkbox = ({ name, users, isIncluded }) => {
      const onchange = () => {
        const others = (this.request?.include ?? []).filter((each) => each !== name);
        this.review({ ...this.request, include: box.checked ? [...others, name] : others }, { keepsShared: true });
      };
      const box = h("input", { type: "checkbox", checked: isIncluded, onchange, "data-key": name });
      const why = users.length ? `Also used by ${users.join(", ")}.` : `${scope} does not mount it.`;
      return field(`Take ${name} back too`, box, why);
    };
    return [h("h3", "Shared parts"), shared.map(checkbox)];
  }

  async run(request, plan) {
    const { target } = this;
    const { noun } = WORDS[this.verb];
    const warnings = [];
    let [operation, isCancelled] = ["", false];
    const report = (step) =>
      this.show("busy", `The ${noun} of ${target.name} is ${isCancelled ? "being cancelled" : "running"}: ${step}`);
    const sendCancel = () =>
      cancelOperation(operation).catch((error) => {
        isCancelled = false;
        announce(`The ${noun} could not be cancelled: ${inDashboardWords(error.message)}`, "bad");
      });
    const cancel = () => {
      if (isCancelled) return;
      isCancelled = true;
      if (operation) sendCancel();
    };
    const onProgress = (line) => {
      const isFirst = !operation;
      operation = operationAddress(line);
      if (isFirst && isCancelled) sendCancel();
      for (const [, kind, text] of line.output ?? []) if (kind === "warning") warnings.push(text);
      report(line.step ?? (line.total ? `fetched ${bytes(line.bytes)} of ${bytes(line.total)}` : "working"));
    };
    [this.plan, this.isRunning] = [null, true];
    fill(this.controls);
    fill(this.shared);
    const hide = this.closeButton("Close");
    fill(this.buttons, muted("It continues if you close this dialog."), button("Cancel", cancel), hide);
    report("starting");
    hide.focus();
    const body = { ...parametersOf(request), token: plan.token };
    const last = await startAndFollow(rewindPath(target), body, {
      onProgress,
      onReconnect: () => report("reconnecting"),
    }).catch((error) => /** @type {ApiObject} */ ({ error }));
    this.isRunning = false;
    if (last.error) this.showFailure(last, isCancelled, warnings);
    else this.showResult(plan, last.result, isCancelled, warnings);
    rewinds.dispatchEvent(new Event("finished"));
  }

  /** @param {ApiObject} last */
  showFailure({ error, hint = "" }, isCancelled, warnings) {
    const headline = `The ${WORDS[this.verb].noun} of ${this.target.name} ${isCancelled ? "was cancelled" : "did not succeed"}.`;
    const details = [
      h("p", inDashboardWords(error.message)),
      hint && h("p", `Next: ${inDashboardWords(hint)}`),
      warningsView(warnings),
    ];
    this.show(isCancelled ? "warn" : "bad", headline, details);
    fill(this.buttons, this.closeButton("Close"));
  }

  showResult(plan, { undoPoint = "" }, isCancelled, warnings) {
    const { target, request } = this;
    const { noun, done } = WORDS[this.verb];
    const next = (verb, to, title) => {
      this.element?.close();
      goBack(target, { verb, title, request: { to, data: true, include: request?.include } });
    };
    this.show(plan.isPartial ? "warn" : "ok", `${target.name} ${done}${plan.isPartial ? ", but only in part" : ""}.`, [
      isCancelled && notice("warn", `It was too late to cancel the ${noun}.`),
      resultView(plan, (time) => next("Rewind", time)),
      warningsView(warnings),
    ]);
    const undo = () => next("Undo", undoPoint, `Undo the ${noun} of ${target.name}`);
    fill(this.buttons, undoPoint && button("Undo", undo), this.closeButton("Close"));
  }

  show(tone, text, details = []) {
    if (this.state.text === text) return; // a screen reader would repeat it
    this.state = { tone, text };
    fill(this.body, notice(tone, text), details);
    if (!this.element) this.showNote();
  }

  /** Keeps the progress, and then the result, in a corner until the user opens the dialog again. */
  showNote() {
    fill(
      this.note,
      notice(this.state.tone, this.state.text),
      button("Show", () => this.open()),
    );
    if (!this.note.isConnected) background.append(this.note);
    if (!background.isConnected) document.body.append(background);
    if (!this.isRunning) announce(this.state.text, "spoken");
  }
}
