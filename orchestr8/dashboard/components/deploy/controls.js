// The controls of an application's form. Each is {element, apply(spec)}, and is named like its field in the spec.

import { duration, field, h } from "../../lib/ui.js";
import { select, textInput } from "../inputs.js";

const keysOf = (path) => path.split(".");
export const valueAt = (spec, path) => keysOf(path).reduce((object, key) => object?.[key], spec);

/** Sets a field. An empty value removes it, and also the objects that it leaves empty. */
export function setValue(object, path, value) {
  const [key, ...rest] = keysOf(path);
  const next = rest.length ? setValue(object[key] ?? {}, rest.join("."), value) : value;
  const isEmpty = [undefined, "", false].includes(next) || (typeof next === "object" && !Object.keys(next).length);
  if (isEmpty) delete object[key];
  else object[key] = next;
  return object;
}

/** How a value is shown in an input, and read from it. */
export const TEXT = { show: (value) => String(value ?? ""), read: (text) => text };
export const NUMBER = { ...TEXT, read: (text) => (text ? Number(text) : undefined) };
export const WORDS = { show: (words = []) => words.join(" "), read: (text) => text.split(/\s+/).filter(Boolean) };
export const NAMES = { show: (names = []) => names.join(", "), read: (text) => text.split(/[\s,]+/).filter(Boolean) };
/** People write 2GB for the 2Gi of Kubernetes, in which "512m" would be half a byte. */
export const SIZE = {
  ...TEXT,
  read: (text) => text.replace(/^([\d.]+) *([kmgt])(i?b?)$/i, (_, size, unit) => `${size}${unit.toUpperCase()}i`),
};
const SHELL = ["/bin/sh", "-c"];
const isPlain = (text) => /^[\w./-]+( [\w./:@,+=-]+)*$/.test(text) && !/^(cd|exec|export|source|\.) /.test(text);
const quoted = (word) => (/^[\w./:@,+=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
/** A plain command needs no shell, which some images lack. */
export const COMMAND = {
  show: (words = []) =>
    words.length === 3 && SHELL.every((each, at) => each === words[at]) ? words[2] : words.map(quoted).join(" "),
  read: (text) => (isPlain(text) ? text.split(" ") : [...SHELL, text]),
};

/** Returns a function that reads the input. An untouched one keeps its value, which the text may only approximate. */
export function bind(input, value, format = TEXT) {
  input.value = format.show(value);
  const shown = input.value;
  return () => (input.value === shown ? value : format.read(input.value.trim()));
}

/** Makes controls that start with the values of a spec. */
export class Controls {
  constructor(spec) {
    this.spec = spec;
  }

  /** @param {ApiObject} [options] A `hint`, a `format`, and the attributes of the input. */
  text(path, label, options = {}) {
    const { hint, format, ...attributes } = options;
    const input = textInput({ name: `spec.${path}`, ...attributes });
    const read = bind(input, valueAt(this.spec, path), format);
    return { element: field(label, input, hint), input, apply: (spec) => setValue(spec, path, read()) };
  }

  number(path, label, options) {
    return this.text(path, label, { type: "number", step: 1, format: NUMBER, ...options });
  }

  checkbox(path, label, hint) {
    const input = h("input", { type: "checkbox", name: `spec.${path}`, checked: Boolean(valueAt(this.spec, path)) });
    return { element: field(label, input, hint), apply: (spec) => setValue(spec, path, input.checked) };
  }

  /** `choices` are seconds. `off` is the label of zero. */
  period(path, label, choices, off, hint) {
    const value = valueAt(this.spec, path);
    const all = [...new Set([0, ...choices, value ?? 0])].toSorted((one, other) => one - other);
    const options = all.map((seconds) => [String(seconds), seconds ? duration(seconds) : off]);
    const input = Object.assign(select(options, String(value ?? 0)), { name: `spec.${path}` });
    const read = () => (Number(input.value) === (value ?? 0) ? value : Number(input.value) || undefined);
    return { element: field(label, input, hint), apply: (spec) => setValue(spec, path, read()) };
  }

  /**
   * A list of objects, such as the volumes. A column is {key, label, format, ...attributes}.
   * @param {{hint?: unknown, complete?: (items: ApiObject[]) => ApiObject[]}} [options]
   */
  list(path, title, noun, columns, options = {}) {
    const { hint, complete = (items) => items } = options;
    const draw = (item) => {
      const cells = columns.map(({ key, label, format, ...attributes }) => {
        const element = textInput(attributes);
        return { key, label, element, read: bind(element, item[key], format) };
      });
      const read = (index) => {
        for (const { key, element } of cells) element.name = `spec.${path}[${index}].${key}`;
        return cells.reduce((result, each) => setValue(result, each.key, each.read()), { ...item });
      };
      return { cells: cells.map(({ label, element }) => field(label, element)), read };
    };
    const rows = new Rows(`spec.${path}`, title, noun, valueAt(this.spec, path) ?? [], draw, hint);
    return { element: rows.element, apply: (spec) => setValue(spec, path, complete(rows.read())) };
  }
}

/** Rows that the user adds and removes. `draw(item)` returns the `cells` of one, and a function to `read` it. */
export class Rows {
  list = h("div", { class: "form-rows" });
  readers = new Map();

  constructor(name, title, noun, items, draw, hint) {
    this.noun = noun;
    this.draw = draw;
    const onclick = () => this.add({}).querySelector("label")?.control?.focus();
    this.addButton = h("button", { type: "button", onclick }, `Add ${noun}`);
    const help = hint && h("small", { class: "muted" }, hint);
    const content = [h("legend", title), help, this.list, h("div", { class: "row" }, this.addButton)];
    this.element = h("div", { class: "field" }, h("fieldset", { name, tabindex: -1 }, content));
    for (const item of items) this.add(item);
  }

  /** @returns {HTMLElement} */
  add(item) {
    const { cells, read, label = item.name ?? item.path ?? `New ${this.noun}` } = this.draw(item);
    const onclick = () => {
      this.readers.delete(row);
      this.addButton.focus();
      row.remove();
    };
    const remove = h("button", { type: "button", class: "quiet", onclick }, "Remove");
    const row = h("div", { role: "group", "aria-label": label }, h("div", { class: "fields" }, cells), remove);
    this.readers.set(row, read);
    this.list.append(row);
    return row;
  }

  read() {
    return [...this.readers.values()].map((read, index) => read(index));
  }
}
