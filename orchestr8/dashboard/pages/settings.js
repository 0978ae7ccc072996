// The Settings page: shows and edits ClusterSettings. The fields and their help come from the API's schema.

import { acmeCard } from "../components/acme.js";
import { select, textArea, textInput } from "../components/inputs.js";
import { editButton, muted } from "../components/object_parts.js";
import { action, api, dialog, empty, facts, field, fill, h, missingPermission, notice, path } from "../lib/ui.js";

const SETTINGS = { kind: "ClusterSettings", name: "cluster" };
const FIRST_AREAS = ["ingress", "gateway", "loadBalancer", "dns", "registries", "images"];
const ACRONYMS = /\b(acme|ca|cpu|dns|gc|https?|id|ip|mtu|url|vxlan)\b/g;
const SHOWN_CHARS = 200;

/** @param {Page} page */
export default async function (page) {
  page.command("orchestr8 get clustersettings -o yaml");
  const refusal = await missingPermission({ verb: "list", ...SETTINGS });
  if (refusal) return notice("warn", refusal);
  const editYaml = editButton({ kind: SETTINGS.kind, metadata: { name: SETTINGS.name } });
  page.actions(fill(editYaml, "Edit YAML"));
  const areas = await readAreas(page.signal);
  const cards = h("div", { class: "settings" });
  await page.liveObject(SETTINGS.kind, "", SETTINGS.name, (settings) =>
    fill(
      cards,
      settings
        ? [acmeCard(settings.spec), areas.map((area) => areaCard(area, settings.spec, editYaml))]
        : empty("The masters have not created the settings yet."),
    ),
  );
  return cards;
}

/** Resolves to the top-level fields of the spec, each with the flat list of its settings. */
async function readAreas(signal) {
  const { schemas } = (await api.get("/openapi/v3/apis/orchestr8.io/v1", { signal })).components;
  const resolve = (schema) => ({ ...schemas[(schema.allOf?.[0] ?? schema).$ref?.split("/").at(-1)], ...schema });
  const flatten = (schema, keys) =>
    schema.properties
      ? Object.entries(schema.properties).flatMap(([key, each]) => flatten(resolve(each), [...keys, key]))
      : [{ ...schema, keys, label: toLabel(keys.slice(1).join(" ") || keys[0]) }];
  const [, { properties }] = Object.entries(schemas).filter(([name]) => name.endsWith(".ClusterSettingsSpec"))[0];
  return [...new Set([...FIRST_AREAS, ...Object.keys(properties)])].map((key) => ({
    title: toLabel(key),
    description: properties[key].description,
    settings: flatten(resolve(properties[key]), [key]),
  }));
}

function toLabel(name) {
  const words = name.replace(/(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z]{2})/g, " ").toLowerCase();
  return words
    .replace(ACRONYMS, (word) => word.toUpperCase())
    .replace(/\bips\b/, "IPs")
    .replace(/^./, (letter) => letter.toUpperCase());
}

const readValue = (spec, { keys }) => keys.reduce((value, key) => value?.[key], spec);

const fitsInput = ({ type, items }) => type !== "object" && (type !== "array" || items.type === "string");

function formatValue(value) {
  if (typeof value === "boolean") return value ? "On" : "Off";
  if (Array.isArray(value)) return value.map((each) => h("div", formatValue(each)));
  if (typeof value === "object")
    return Object.entries(value).map(([key, each]) => h("div", `${key}: `, formatValue(each)));
  return value.length > SHOWN_CHARS ? `${value.slice(0, SHOWN_CHARS)}…` : String(value);
}

function areaCard(area, spec, editYaml) {
  const run = () => (area.settings.some(fitsInput) ? editArea(area, spec) : editYaml.click());
  const button = action("Edit", { need: { verb: "patch", ...SETTINGS }, run });
  button.ariaLabel = `Edit ${area.title}`;
  const values = area.settings
    .map((each) => [each.label, formatValue(readValue(spec, each) ?? "")])
    .filter(([, value]) => value.length);
  return h(
    "section",
    { class: "card", "aria-label": area.title },
    h("div", h("div", { class: "row spread" }, h("h2", area.title), button), muted(area.description)),
    values.length ? facts(values) : h("p", "The defaults apply."),
  );
}

/** Patches only the edited settings, so that concurrent changes to the others are kept. */
function editArea({ title, settings }, spec) {
  const controls = settings.filter(fitsInput).map((setting) => {
    const input = createInput(setting, readValue(spec, setting) ?? "");
    input.name = `spec.${setting.keys.join(".")}`;
    return { ...setting, input, initial: input.value };
  });
  const others = settings.filter((each) => !fitsInput(each)).map(({ label }) => label);
  const body = [
    h(
      "div",
      { class: "columns" },
      controls.map(({ label, input, description }) => field(label, input, description)),
    ),
    h(
      "p",
      { class: "muted" },
      "An empty field uses the default.",
      others.length > 0 && ` Use Edit YAML for: ${others.join(", ")}.`,
    ),
  ];
  const run = () => {
    const patch = {};
    for (const { keys, type, input } of controls.filter(({ input, initial }) => input.value !== initial)) {
      const parent = keys.slice(0, -1).reduce((object, key) => (object[key] ??= {}), patch);
      parent[keys.at(-1)] = parseValue(type, input.value.trim());
    }
    return api.patch(path(SETTINGS.kind, "", SETTINGS.name), { spec: patch });
  };
  return dialog({ title: `${title} settings`, body, submit: "Save", wide: controls.length > 4, run });
}

/** @param {ApiObject} setting */
function createInput({ type, description = "" }, value) {
  if (type === "boolean")
    return select(
      [
        ["", "Default"],
        ["true", "On"],
        ["false", "Off"],
      ],
      String(value),
    );
  if (type === "integer" || type === "number") return h("input", { type: "number", step: "any", value });
  if (type === "array") return textArea({ rows: 2, placeholder: "One per line", value: [value].flat().join("\n") });
  return description.includes("PEM") ? textArea({ rows: 2, value }) : textInput({ value });
}

function parseValue(type, text) {
  if (!text) return null;
  if (type === "boolean") return text === "true";
  if (type === "array") return text.split(/\s*\n\s*/);
  return type === "integer" || type === "number" ? Number(text) : text;
}
