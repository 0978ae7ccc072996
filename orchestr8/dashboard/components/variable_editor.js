// The dialog that edits a workload's variables. An application has its own form, which a release does not undo.

import { action, api, dialog, field, fill, go, h, href, notice, path } from "../lib/ui.js";
import { applicationOf } from "./deploy/links.js";
import { containerSelect, textArea, textInput } from "./inputs.js";
import { muted } from "./object_parts.js";
import { allContainers, templateOf } from "./workload_state.js";

export function editVariablesButton({ kind, metadata: { namespace, name } }) {
  const run = async () => {
    const workload = await api.latest(path(kind, namespace, name));
    if (!applicationOf(workload)) return editVariables(workload);
    go(href("deploy", namespace, applicationOf(workload), { section: "variables" }));
    return false;
  };
  const need = { verb: "patch", kind, namespace, name };
  return action("Edit variables", { need, run, done: `The variables of ${name} were saved.` });
}

function editVariables(workload) {
  const { kind, metadata, spec } = workload;
  const containers = allContainers(templateOf(workload));
  const lists = new Map(containers.map(({ name, env = [] }) => [name, new VariableRows(env)]));
  const choice = containerSelect(workload, containers);
  const rows = h("div");
  choice.onchange = () => fill(rows, lists.get(choice.value)?.element);
  fill(rows, lists.get(choice.value)?.element);
  const effect = kind === "CronJob" ? "The next run uses the new values." : "Saving replaces the pods.";
  const body = [
    containers.length > 1 && field("Container", choice),
    rows,
    spec.paused && notice("warn", "The rollout is paused, so the pods keep the old values until you resume it."),
    muted(`${effect} Everyone who can view the namespace can read the values that you enter.`),
  ];
  const run = () => patchVariables(workload, lists);
  return dialog({ title: `Variables of ${metadata.name}`, body, submit: "Save", wide: true, run });
}

async function patchVariables(workload, lists) {
  const { kind, metadata } = workload;
  const address = path(kind, metadata.namespace, metadata.name);
  const live = await api.latest(address);
  const root = `${kind === "CronJob" ? "/spec/jobTemplate" : ""}/spec/template/spec`;
  const changes = ["containers", "initContainers"].flatMap((group) =>
    (templateOf(live).spec[group] ?? []).flatMap(({ name, env = [] }, index) => {
      const rows = lists.get(name);
      if (!rows?.isChanged()) return [];
      if (JSON.stringify(env) !== JSON.stringify(rows.original))
        throw new Error("Someone else has changed these variables. Close this dialog and open it again.");
      return { op: "add", path: `${root}/${group}/${index}/env`, value: rows.read() };
    }),
  );
  const unchanged = { op: "test", path: "/metadata/generation", value: live.metadata.generation };
  if (changes.length) await api.patch(address, [unchanged, ...changes], "json");
}

/** One container's variables. A reference can only be removed. */
class VariableRows {
  list = h("div", { class: "variable-rows" });
  addButton = h("button", { type: "button", onclick: () => this.add({}).focus() }, "Add variable");
  rows = new Set();

  constructor(env) {
    this.original = env;
    for (const each of env.length ? env : [{}]) this.add(each);
    this.element = h("div", { class: "stack" }, this.list, this.addButton);
  }

  /** @param {ApiObject} variable */
  add(variable) {
    const name = textInput({ class: "mono", "aria-label": "Name", placeholder: "NAME", value: variable.name });
    const value = textArea({ rows: 1, "aria-label": "Value", placeholder: "value", value: variable.value });
    name.readOnly = Boolean(variable.valueFrom);
    const shown = value.value; // a textarea normalises line endings, which must not count as a change
    const read = () => ({ ...variable, ...(value.value !== shown && { value: value.value }), name: name.value.trim() });
    const onclick = () => {
      this.rows.delete(read);
      this.addButton.focus();
      row.remove();
    };
    const source = variable.valueFrom ? muted(describeSource(variable.valueFrom)) : null;
    const row = h(
      "div",
      { role: "group", "aria-label": variable.name ?? "New variable" },
      name,
      source ?? value,
      h("button", { type: "button", class: "quiet", onclick }, "Remove"),
    );
    this.rows.add(read);
    this.list.append(row);
    return name;
  }

  entries() {
    return [...this.rows].map((read) => read()).filter(({ name, value, valueFrom }) => name || value || valueFrom);
  }

  isChanged() {
    return JSON.stringify(this.entries()) !== JSON.stringify(this.original);
  }

  /** Returns the container's new `env`. Throws if a name is invalid or repeated. */
  read() {
    const entries = this.entries();
    const count = (env, name) => env.filter((each) => each.name === name).length;
    for (const { name } of entries) {
      if (count(entries, name) <= count(this.original, name)) continue;
      if (!/^[!-<>-~]+$/.test(name)) throw new Error(`"${name}" is not a valid name. Use ASCII without spaces or "=".`);
      if (count(entries, name) > 1) throw new Error(`${name} is set twice. Remove one of its rows.`);
    }
    return entries;
  }
}

function describeSource({ secretKeyRef, configMapKeyRef }) {
  const source = secretKeyRef ?? configMapKeyRef;
  return source ? `from ${secretKeyRef ? "Secret" : "ConfigMap"} ${source.name} (key ${source.key})` : "from the pod";
}
