// Shows what is happening to an application, and how its latest operation has ended. All of it is stored in the
// cluster, so it survives a reload.

import { errorText } from "../../lib/error_text.js";
import { action, age, fill, h, now, shortUserName, status } from "../../lib/ui.js";
import { logFigure } from "../crash_log.js";
import { askAboutEarlierData, isAboutEarlierData } from "../deploy/earlier_data.js";
import { formButton } from "../deploy/links.js";
import { siteView } from "../deploy/site_view.js";
import { inFormWords } from "../deploy/words.js";
import { muted } from "../object_parts.js";
import { cancelButton, isFinished, logButton, operationsPath, phaseTone } from "../operations.js";

const DISMISSED = "orchestr8.dismissed"; // the UIDs of the results that the user has closed
const DISMISSED_MAX = 50;
const SUCCESS_MS = 60 * 60_000; // a failure stays as long as its operation
const NOUNS = {
  Release: "release",
  Watch: "watch of the error rate",
  Rewind: "rewind",
  Restore: "restore",
  Backup: "backup",
  Move: "move",
  DatabaseUpgrade: "upgrade",
};
const ENDINGS = { Succeeded: "has succeeded", Failed: "has failed", Cancelled: "was cancelled" };

const dismissed = () => JSON.parse(localStorage.getItem(DISMISSED) ?? "[]");
const arrival = (operation) => operation.status?.arrival ?? 0;

/** @param {Page} page */
export function activityPanel(app, page) {
  const panel = h("section", { class: "stack", "aria-label": "Activity", "aria-live": "polite" });
  const cards = new Map();
  /** @type {ApiObject[] | null} */
  let operations = null;
  const draw = () => {
    if (!operations) return;
    const own = operations.filter((each) => concerns(app, each)).toSorted((a, b) => arrival(a) - arrival(b));
    const running = own.filter((each) => !isFinished(each));
    const pending = pendingChange(app, running);
    const isCurrent = !pending && running.every(({ spec }) => spec.type === "Watch");
    const shown = [...(isCurrent ? latestResults(own, app.status.currentRelease?.operation) : []), ...running];
    for (const each of shown)
      if (!cards.has(each.metadata.uid)) cards.set(each.metadata.uid, new OperationCard(app, page.user, draw));
    fill(
      panel,
      shown.map((each) => cards.get(each.metadata.uid).show(each)),
      pending,
    );
  };
  const keep = (items) => {
    operations = items;
    draw();
  };
  app.watch(draw);
  page.live(operationsPath(app.metadata.namespace), keep, { optional: true });
  return panel;
}

/** @type {(app: ApiObject, operation: ApiObject) => boolean} */
function concerns({ metadata: { name }, status: { workloads = [], databases = [], claims = [] } }, { metadata, spec }) {
  const targets = [
    ...["app", "application", "deployment"].map((kind) => `${kind}/${name}`),
    ...databases.flatMap((each) => [`database/${each}`, `deployment/${each}`]),
    ...workloads,
    ...claims,
  ];
  return Object.hasOwn(NOUNS, spec.type) && targets.includes(spec.target) && !metadata.name.startsWith("auto-");
}

/**
 * The parts of an operation, such as the backup before a release, end before it does. A failed `release` stays until
 * the next one, because only its card leads to the correction.
 */
function latestResults(operations, release) {
  const endOf = ({ status }) => Date.parse(status.updatedAt);
  const isNews = ({ spec, status }) => spec.type !== "Watch" || status.phase === "Failed";
  const newestFirst = (a, b) => endOf(b) - endOf(a) || (b.status.revision ?? 0) - (a.status.revision ?? 0);
  return operations
    .filter((each) => isFinished(each) && isNews(each))
    .toSorted(newestFirst)
    .filter(({ metadata, status }, index) => !index || (metadata.name === release && status.phase === "Failed"))
    .filter((each) => each.status.phase === "Failed" || now() - endOf(each) < SUCCESS_MS)
    .filter(({ metadata }) => !dismissed().includes(metadata.uid));
}

/** Returns the card of a change that has no operation, because it waits or was refused. */
function pendingChange(app, running) {
  const { observedGeneration = 0, conditions: [ready] = [], currentRelease: release } = app.status;
  const card = (tone, title, ...content) => h("div", { class: "card" }, h("h2", status(tone, title)), content);
  const earlier = running.findLast(({ spec }) => spec.type === "Release");
  if ((ready?.observedGeneration ?? 0) > observedGeneration) {
    const text = "It starts when the release above has ended, and replaces that release if it keeps failing.";
    return earlier ? card("idle", "A change is waiting", h("p", text)) : card("busy", "A change is starting");
  }
  if (!release || release.operation || earlier || release.phase === "Cancelled") return null;
  if (release.phase !== "Failed") return card("busy", "Looking for the newest commit of the branch");
  return card("bad", "The change has failed", h("p", plain(release.message)), correctButton(app));
}

const plain = (text = "") => inFormWords(errorText(text));
const correctButton = (app) => formButton("Correct it", app.metadata, { correct: true }, true);

/** It keeps its elements, so that the log stays expanded and selected while the operation continues. */
class OperationCard {
  element = h("div", { class: "card" });
  figure = logFigure();

  constructor(app, user, redraw) {
    this.app = app;
    this.user = user;
    this.redraw = redraw;
  }

  show(operation) {
    if (operation === this.operation) return this.element;
    this.operation = operation;
    const { spec, status: { phase = "Pending", step = "", message = "", output = [], error, requester } = {} } =
      operation;
    const isDone = isFinished(operation);
    const isOwn = spec.target.endsWith(`/${this.app.metadata.name}`);
    const noun = `The ${NOUNS[spec.type]}${isOwn ? "" : ` of ${spec.target.split("/").at(-1)}`}`;
    const state =
      ENDINGS[phase] ?? (phase === "Undoing" ? "is being undone" : phase === "Pending" ? "waits" : "is running");
    const texts = (...kinds) => output.filter(([, kind]) => kinds.includes(kind)).map(([, , text]) => text);
    const log = phase === "Succeeded" ? [] : texts("build", "log");
    const author = requester?.user && ` by ${shortUserName(requester.user)}`;
    const started = muted(["Started ", age(operation.metadata.creationTimestamp), " ago", author]);
    return fill(
      this.element,
      h("div", { class: "row spread" }, h("h2", status(phaseTone(phase), `${noun} ${state}`)), started),
      [isDone ? phase !== "Succeeded" && message : step || message, error?.hint].map(paragraph),
      log.length > 0 && this.figure.show("Last log lines", log.join("\n")),
      isDone && [...new Set(texts("warning"))].map((each) => plain(each) && h("p", status("warn", plain(each)))),
      newSites(operation).map(siteView),
      h("div", { class: "row" }, this.buttons(operation)),
    );
  }

  buttons(operation) {
    const { metadata, spec, status: { phase = "", error = null } = {} } = operation;
    const isRelease = spec.type === "Release";
    const dismiss = () => {
      localStorage.setItem(DISMISSED, JSON.stringify([metadata.uid, ...dismissed()].slice(0, DISMISSED_MAX)));
      this.redraw();
    };
    return [
      isRelease && phase === "Failed" && (isAboutEarlierData(error) ? this.dataButton(error) : correctButton(this.app)),
      cancelButton(operation, this.user, `Cancel the ${NOUNS[spec.type]}`),
      isRelease && logButton(metadata.namespace, { operation: metadata.name }, metadata.name),
      isFinished(operation) && h("button", { type: "button", class: "quiet", onclick: dismiss }, "Dismiss"),
    ];
  }

  /** The volumes of an image or a commit are unknown until the release has fetched it. */
  dataButton(refusal) {
    const run = async () => {
      const deletedData = await askAboutEarlierData(refusal);
      if (deletedData) await (await import("../deploy/review.js")).repeatWith(this.app.metadata, { deletedData });
    };
    const need = { verb: "create", kind: "Deployment", namespace: this.app.metadata.namespace };
    return action("Choose the data", { need, run, primary: true });
  }
}

const paragraph = (text) => text && plain(text) && h("p", { class: "lines" }, plain(text));

/** @param {ApiObject} operation */
function newSites({ spec, status: { result } = {} }) {
  if (spec.type !== "Release" || !result) return [];
  return [result.isNewSite && result.site, ...Object.values(result.addedSites ?? {})].filter(Boolean);
}
