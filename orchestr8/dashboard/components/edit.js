// The YAML editor for one object. Nothing is saved until the user has seen the diff, the server's dry run and the
// effect on pods. A draft is kept until it is saved or discarded. The server parses and formats the YAML
// (dashboard/edit.py).

import { modal } from "../lib/dialog.js";
import { keepDraft, readDraft } from "../lib/drafts.js";
import { permissionFor } from "../lib/permissions.js";
import { action, announce, api, failure, fill, h, missingPermission, notice } from "../lib/ui.js";
import { diffView, merged } from "./diff.js";
import { outcomeView, whatIf } from "./outcome.js";
import { yamlField, yamlView } from "./yaml.js";

const EDIT = "/orchestr8/v1/edit";

/**
 * Opens the editor in a dialog and resolves to whether it saved. Pass `path`, or `namespace` for a new object.
 * @param {{title?: string, path?: string, namespace?: string, text?: string}} options
 */
export async function openEditor({ title = "Edit", ...subject }) {
  const form = await editForm({ ...subject, onSaved: () => element.close("saved"), onClose: () => element.close() });
  const element = modal(title, form, "wide editing");
  const leave = () => element.close();
  addEventListener("hashchange", leave);
  await new Promise((closed) => element.addEventListener("close", closed));
  removeEventListener("hashchange", leave);
  return element.returnValue === "saved";
}

/**
 * Resolves to the form. `onSaved(object)` is called after saving. Without `onClose` there is no Close button.
 * @param {object} options
 * @param {string} [options.path]
 * @param {string} [options.namespace]
 * @param {string} [options.text]
 * @param {(object: ApiObject) => void} options.onSaved
 * @param {() => void} [options.onClose]
 */
export async function editForm({ path = "", namespace, text = "", onSaved, onClose }) {
  const need = path ? permissionFor("update", path) : undefined;
  const form = new EditForm(path && decodeURIComponent(path), namespace || "default", text, onSaved);
  const [opened, refusal] = await Promise.all([path ? form.read() : { text }, missingPermission(need)]);
  return form.draw(opened, need, refusal, onClose);
}

class EditForm {
  hint = h("div");
  errors = h("div", { role: "alert" });
  versions = h("div");
  panel = h("div", { class: "stack", tabindex: -1 });

  constructor(path, namespace, template, onSaved) {
    this.path = path;
    this.namespace = namespace;
    this.onSaved = onSaved;
    this.draftKey = path || `${namespace} ${template}`;
    const about = path ? "Fields set by the server are omitted." : `The default namespace is ${namespace}.`;
    this.editor = yamlField("YAML", { rows: 22, oninput: () => this.typed() }, about);
    this.area = this.editor.textarea;
  }

  /** Resolves to the object's {text, resourceVersion}. With `isStale`, this also works without a quorum. */
  read(isStale = true) {
    return api.get(`${EDIT}?${new URLSearchParams({ path: this.path, resourceVersion: isStale ? "0" : "" })}`);
  }

  draw(opened, need, refusal, onClose) {
    const draft = !refusal && readDraft(this.draftKey);
    const discard = () => {
      this.show(opened, opened.text);
      this.area.focus();
    };
    this.reviewButton = action("Review", { need, run: () => this.attempt(() => this.review()) });
    this.saveButton = action(this.path ? "Save" : "Create", {
      need,
      primary: true,
      run: () => this.attempt(() => this.save()),
    });
    this.area.readOnly = Boolean(refusal);
    this.show(draft ? draft.base : opened, draft ? draft.text : opened.text);
    if (refusal) fill(this.hint, notice("warn", refusal));
    if (draft) {
      const button = h("button", { type: "button", onclick: discard }, "Discard draft");
      fill(this.hint, notice("busy", h("div", { class: "row" }, "Your unsaved draft was restored.", button)));
    }
    const close = onClose && h("button", { type: "button", onclick: onClose }, "Close");
    return h(
      "div",
      { class: "stack editor" },
      this.hint,
      h("div", { class: "sides" }, this.editor, this.panel),
      this.errors,
      h("div", { class: "row" }, this.reviewButton, close),
      this.versions,
    );
  }

  /** Shows `text` in the editor, as a modification of the version `base`. */
  show(base, text) {
    this.base = base;
    this.editor.setText(text);
    this.area.setSelectionRange(0, 0);
    fill(this.hint);
    this.typed();
  }

  typed() {
    this.keepDraft(this.area.value === this.base.text ? null : { base: this.base, text: this.area.value });
    fill(this.versions);
    fill(
      this.panel,
      h("p", { class: "empty" }, "Click Review to see the diff and its effects. Nothing is saved until then."),
    );
  }

  keepDraft(draft) {
    const isSecret = draft && /\bkind"?:\s*["']?Secret\b/.test(draft.base.text + draft.text);
    keepDraft(this.draftKey, draft, { isSecret });
  }

  send(text, query = "") {
    const version = this.path && { path: this.path, base: this.base.text, resourceVersion: this.base.resourceVersion };
    return api.post(EDIT + query, { text, namespace: this.namespace, ...version });
  }

  async attempt(step) {
    fill(this.errors);
    try {
      await step();
    } catch (error) {
      if (error.status === 409 && this.path) await this.attempt(() => this.showConflict(error));
      else fill(this.errors, failure(error));
    }
  }

  async review() {
    const text = this.area.value;
    const { before, after, object, warnings } = await this.send(text, "?dryRun=All");
    const asked = this.path ? { objects: [object] } : { text, namespace: this.namespace };
    const outcome = await whatIf({ action: "apply", ...asked }).then(
      (each) => outcomeView(each, { withObjects: false }),
      failure,
    );
    if (text !== this.area.value) return;
    fill(
      this.panel,
      h("h2", "Diff"),
      diffView(before, after),
      h("p", { class: "muted" }, "The server accepted this in a dry run and filled in the defaults."),
      warnings.map((warning) => notice("warn", warning)),
      h("h2", "What would happen"),
      outcome,
      before !== after && h("div", { class: "row end" }, this.saveButton),
    );
    this.reviewed = text;
    this.panel.focus();
  }

  async save() {
    const text = this.reviewed;
    const { object } = await this.send(text);
    if (text === this.area.value) this.keepDraft(null);
    announce(`${object.kind} ${object.metadata.name} was ${this.path ? "saved" : "created"}.`);
    this.onSaved(object);
  }

  async showConflict(error) {
    const theirs = await this.read(false);
    // An edit that would break a running operation gets 409 too.
    if (theirs.text === this.base.text) return fill(this.errors, failure(error));
    const mine = this.area.value;
    const both = merged(this.base.text, mine, theirs.text);
    const choice = (label, text) => {
      const onclick = () => {
        this.show(theirs, text);
        this.attempt(() => this.review());
      };
      return h("button", { type: "button", onclick }, label);
    };
    const version = (label, text) => h("div", { class: "field" }, h("h3", label), yamlView(text, label, "group"));
    fill(
      this.versions,
      h(
        "div",
        { class: "versions" },
        version("Original", this.base.text),
        version("Current", theirs.text),
        version("Yours", mine),
      ),
    );
    fill(
      this.panel,
      notice("warn", "This object has changed since you opened it. Nothing was saved, and your edits are kept."),
      h("h2", "Their change"),
      diffView(this.base.text, theirs.text, { label: "Their change" }),
      both === null &&
        h(
          "p",
          "Your edits conflict with their change. If you keep your version, the review shows what it would overwrite.",
        ),
      h("div", { class: "row" }, both !== null && choice("Merge both changes", both), choice("Keep my version", mine)),
    );
    this.panel.focus();
  }
}
