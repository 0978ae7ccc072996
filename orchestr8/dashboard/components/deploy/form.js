// The form that creates or changes an application, whatever its source. Its values and its submission are those of
// applications/form.py.

import { api, field, h, may, path } from "../../lib/ui.js";
import { fieldRow, suggestions, textInput } from "../inputs.js";
import { COMMAND, Controls, NAMES, NUMBER, SIZE, WORDS } from "./controls.js";
import { databasesControl, domainsControl, variablesControl } from "./list_fields.js";
import { kindChoice, leaveSource, sourceKind, sourceParts } from "./source_fields.js";

const [HOUR, DAY] = [3_600, 86_400];
const DNS_NAME = { required: true, pattern: " *[a-z0-9\\-]+ *", title: "Lower-case letters, digits and hyphens" };

/**
 * Resolves to a form. `values` is null for a new application, whose `target` is only a suggestion.
 * @param {Page} page
 */
export async function applicationForm(page, target, values) {
  const canList = await may({ verb: "list", kind: "StorageClass" });
  const classes = canList ? (await api.get(path("StorageClass"), { signal: page.signal })).items : [];
  return new ApplicationForm(page, target, values, classes);
}

class ApplicationForm {
  /** @type {ApiObject[]} Each has an `element`, `controls`, and perhaps `when()` and `complete(submission)`. */
  parts = [];

  constructor(page, target, values, classes) {
    const image = page.query.get("image");
    this.values = values;
    this.spec = values?.spec ?? (image ? { source: { image } } : {});
    this.controls = new Controls(this.spec);
    this.name = textInput({ name: "name", value: target.name, ...DNS_NAME });
    this.namespace = textInput({ name: "namespace", value: target.namespace, ...DNS_NAME });
    const wanted = ["git", "compose"].find((each) => each === page.query.get("source"));
    this.choice = kindChoice(values, (!values && wanted) || sourceKind(this.spec));
    const identity = fieldRow(field("Name", this.name), field("Namespace", this.namespace));
    this.element = h(
      "form",
      { class: "stack application-form", novalidate: true, onsubmit: (event) => event.preventDefault() },
      card("source", this.choice, this.sources(), !values && [identity, suggestions(this.namespace, page.namespaces)]),
      card("domains", this.network()),
      card("variables", this.variables()),
      this.part(card("data"), this.data(classes), () => !this.isProject),
      this.options(),
    );
    this.choice.onchange = () => this.showParts();
    this.showParts();
  }

  get kind() {
    return this.choice.querySelector("input:checked")?.getAttribute("value");
  }

  get isProject() {
    return this.kind === "compose" || Boolean(this.spec.source?.compose);
  }

  get target() {
    return { namespace: this.namespace.value.trim(), name: this.name.value.trim() };
  }

  /** Returns the submission. Throws an error that names its field. */
  read() {
    const spec = structuredClone(this.spec);
    if (this.kind !== sourceKind(spec)) leaveSource(spec);
    const submission = { spec, shown: this.values };
    const active = this.parts.filter(({ element }) => !element.closest("[hidden]"));
    for (const control of active.flatMap(({ controls }) => controls)) control.apply?.(spec);
    for (const each of active.flatMap((part) => [part, ...part.controls])) each.complete?.(submission);
    return submission;
  }

  /** Moves to a section, such as "variables". */
  reveal(section) {
    const found = [...this.element.querySelectorAll("section")].find(({ dataset }) => dataset.section === section);
    found?.scrollIntoView();
    found?.focus({ preventScroll: true });
  }

  showParts() {
    this.element.classList.toggle("project", this.isProject);
    for (const { element, when } of this.parts) {
      element.hidden = when ? !when() : false;
      for (const input of element.querySelectorAll(":scope > fieldset")) input.disabled = element.hidden;
    }
  }

  /**
   * Puts the controls, which may be grouped in rows, into `element`. They apply only while `when()` holds.
   * @param {ApiObject} [custom] The `content`, `controls` and `complete` of a part that has no rows.
   */
  part(element, rows, when, custom = {}) {
    const { controls = rows.flat().filter(Boolean), complete, content } = custom;
    const draw = (row) => (Array.isArray(row) ? fieldRow(...row.map(draw)) : row?.element);
    element.append(h("fieldset", { role: "none" }, content ?? rows.map(draw)));
    this.parts.push({ element, controls, when, complete });
    return element;
  }

  only(when, ...rows) {
    return this.part(h("div"), rows, when);
  }

  sources() {
    return Object.entries(sourceParts(this.controls, this.values)).map(([kind, { origin, ...rest }]) => {
      if (origin && !this.values) suggestName(origin, this.name);
      return this.part(h("div"), [], () => this.kind === kind, rest);
    });
  }

  network() {
    const { controls } = this;
    const port = controls.number("port", "Port", { min: 1, max: 65_535, hint: "Where the application listens." });
    const health = controls.text("healthPath", "Health path", {
      placeholder: "/health",
      hint: "Optional. A pod gets traffic once this page responds.",
    });
    const service = controls.text("source.compose.service", "Compose service", {
      placeholder: "automatic",
      hint: "The service behind the domains.",
    });
    return [
      this.only(undefined, domainsControl(this.spec)),
      fieldRow(
        this.only(undefined, port),
        this.only(() => !this.isProject, health),
        this.only(() => this.isProject || (this.kind === "git" && !this.values), service),
      ),
    ];
  }

  variables() {
    const secrets = this.controls.text("envFrom", "Existing Secrets", {
      format: NAMES,
      hint: "Optional names. Each of their keys becomes a variable.",
    });
    const variables = variablesControl(this.values, () => this.isProject);
    return [this.only(undefined, variables), this.only(() => !this.isProject, secrets)];
  }

  data(classes) {
    const databases = databasesControl(this.spec, () => this.target.namespace);
    this.namespace.addEventListener("change", databases.refresh);
    const known = suggestions(
      textInput(),
      classes.map(({ metadata }) => metadata.name),
    );
    const columns = [
      { key: "path", label: "Path", required: true, placeholder: "/data" },
      { key: "size", label: "Size", format: SIZE, placeholder: "1Gi" },
      { key: "storageClass", label: "Storage class", placeholder: "automatic", list: known.id },
    ];
    const hint = ["Other files are lost with each release. Each VOLUME of the image gets a volume by itself.", known];
    return [databases, this.controls.list("volumes", "Volumes", "volume", columns, { hint, complete: withNames })];
  }

  options() {
    const { controls, spec } = this;
    const isContainer = () => !this.isProject;
    const name = { key: "name", label: "Name", required: true };
    const command = { key: "command", label: "Command", required: true, format: COMMAND };
    const pods = { key: "replicas", label: "Pods", type: "number", min: 0, format: NUMBER, placeholder: "1" };
    const schedule = { key: "schedule", label: "Schedule", required: true, placeholder: "0 3 * * *" };
    const hint = "They run with the application's image and variables, but cannot write to its volumes.";
    const processes = [
      controls.list("workers", "Workers", "worker", [name, command, pods], { hint }),
      controls.list("cronJobs", "Cron jobs", "cron job", [name, schedule, command]),
    ];
    const resources = [
      [
        controls.number("replicas", "Pods", { min: 0, placeholder: "1", hint: "With a volume, at most one." }),
        controls.text("memory", "Memory", { format: SIZE, placeholder: "no limit", hint: "Such as 512Mi or 2Gi." }),
        controls.text("cpu", "CPU cores", { placeholder: "no limit", hint: "Such as 0.5 or 2." }),
      ],
      controls.text("ephemeralPaths", "Paths without a volume", {
        format: NAMES,
        hint: "The VOLUME paths of the image whose files may be lost.",
      }),
    ];
    const { releaseCommand, rehearse, calls, previews, updates, workers, cronJobs, memory, cpu, replicas } = spec;
    const sleep = controls.text("sleepAfter", "Sleep after", {
      placeholder: "never",
      hint: "An idle time such as 15m. The next request waits while it starts. Previews sleep unless this is 0.",
    });
    const hasResources = memory || cpu || replicas !== undefined;
    return [
      this.part(optional("Workers and cron jobs", workers || cronJobs), processes, isContainer),
      this.part(optional("Resources", hasResources), resources, isContainer),
      optional("Releases", releaseCommand || rehearse || calls, this.releases()),
      optional("Sleep", spec.sleepAfter, [this.only(undefined, sleep)]),
      this.part(optional("Previews", previews), [this.previews()], () => this.kind === "git"),
      this.part(optional("Updates", updates), [this.updates()], undefined),
    ];
  }

  releases() {
    const { controls } = this;
    const command = controls.text("releaseCommand", "Release command", {
      placeholder: "python manage.py migrate",
      hint: "It runs once from the new image, and must succeed before new pods start.",
    });
    const rehearsal = [
      controls.checkbox("rehearse", "Rehearse each release in a copy with the data"),
      [
        controls.text("rehearsePaths", "Pages to rehearse", { format: WORDS, placeholder: "/cart /search?q=tea" }),
        controls.text("calls", "Neighbours to copy too", { format: NAMES, placeholder: "app/api" }),
      ],
    ];
    const again = h("input", { type: "checkbox" });
    const repeat = {
      element: field("Release the newest version again, even if it was rolled back", again),
      complete: (submission) => Object.assign(submission, { again: again.checked }),
    };
    return [
      this.only(() => this.kind !== "compose", command),
      this.only(undefined, ...rehearsal),
      this.only(() => Boolean(this.values) && this.kind !== "upload", repeat),
    ];
  }

  previews() {
    const hint = "Each matching branch runs in a copy of the application, with its data.";
    return [
      this.controls.text("previews.branches", "Branches", { format: NAMES, placeholder: "feature/*", hint }),
      this.controls.number("previews.limit", "At most", { min: 1, placeholder: "5" }),
    ];
  }

  updates() {
    const period = (name, ...rest) => this.controls.period(`updates.${name}Seconds`, ...rest);
    return [
      period("every", "Look for new images every", [900, HOUR, DAY], "never", "A new one is rehearsed first."),
      period("minAge", "Wait before releasing one", [HOUR, DAY, 7 * DAY], "not at all"),
      period("watch", "Watch each release for", [300, 900, HOUR], "no time", "It is undone if errors rise."),
    ];
  }
}

const card = (section, ...content) => h("section", { class: "card", tabindex: -1, "data-section": section }, content);

const optional = (title, isUsed, ...content) =>
  h("details", { class: "card", open: Boolean(isUsed) }, h("summary", title), content);

/** A volume's name is part of its claim's name. The first one is "data", and the others are named after their paths. */
function withNames(volumes) {
  const used = new Set(volumes.map(({ name }) => name));
  return volumes.map((volume) => {
    const names = ["data", dnsName(volume.path.replace(/\/+$/, "").split("/").at(-1)), dnsName(volume.path)];
    const name = volume.name || (names.find((each) => each && !used.has(each)) ?? "");
    used.add(name);
    return { ...volume, name };
  });
}

/** Derives the name from the image or the repository, until the user edits it. */
function suggestName(origin, name) {
  const update = () => {
    if (origin.value) name.value = dnsName(origin.value.replace(/^.*\/(?=.)|\.git\/?\s*$/g, "").split(/[:@]/)[0]);
  };
  origin.addEventListener("input", update);
  name.addEventListener("input", () => origin.removeEventListener("input", update));
  update();
}

const dnsName = (text) =>
  text
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .replace(/^-|-$/g, "");
