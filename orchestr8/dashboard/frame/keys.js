// Keyboard shortcuts: `/` filters, `g` and a letter opens a page, `:` opens the palette, and `?` lists the shortcuts.

import { APPLICATION } from "../components/application/summary.js";
import { go, href, objectHref, path } from "../lib/addresses.js";
import { api } from "../lib/api.js";
import { dialog, modal } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { may, permissionFor } from "../lib/permissions.js";
import { facts, field } from "../lib/widgets.js";

const KEYS_OFF = "orchestr8.keysOff"; // speech input can type single letters by accident
const SEARCHED_KINDS = [
  APPLICATION,
  "Deployment",
  "StatefulSet",
  "DaemonSet",
  "CronJob",
  "Job",
  "Service",
  "Node",
  "Pod",
  "Ingress",
  "ConfigMap",
  "PersistentVolumeClaim",
];
const NAMES_ONLY = { accept: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1" };
const CHOICES_SHOWN = 12;
const DATABASE_LABEL = "orchestr8.io/database-engine";

const withKeys = (pages) => pages.filter((page) => page.key);

/** Installs the shortcuts. `current()` returns the selected `namespace` and the `pages` that the user can use. */
export function listenToKeys(current) {
  let before = "";
  addEventListener("keydown", (event) => {
    const { namespace, pages } = current();
    if (!pages.length || document.querySelector("dialog[open]")) return;
    const [previous, key] = [before, event.key];
    before = key;
    const isTyping =
      event.target instanceof Element && event.target.matches("input:not([type=checkbox]), textarea, select");
    const isCommand = event.ctrlKey || event.metaKey || event.altKey;
    const page = previous === "g" && withKeys(pages).find((each) => each.key === key);
    if (isCommand && key === "k") openPalette(namespace, pages);
    else if (isTyping || isCommand || localStorage.getItem(KEYS_OFF)) {
      before = "";
      return;
    } else if (page) go(href(page.name));
    else if (key === "/") searchBox()?.focus();
    else if (key === ":") openPalette(namespace, pages);
    else if (key === "?") showKeys(pages);
    else return;
    event.preventDefault();
  });
}

/** @returns {HTMLInputElement | null} */
function searchBox() {
  return document.querySelector("main input[type=search]");
}

export function showKeys(pages) {
  const onchange = ({ target }) => localStorage.setItem(KEYS_OFF, target.checked ? "" : "true");
  const keys = [
    ["/", "Filter the list"],
    [": or Ctrl K", "Go to a page or an object"],
    ["?", "Show this list"],
    ...withKeys(pages).map(({ key, title }) => [`g ${key}`, title]),
  ];
  const isOn = h("input", { type: "checkbox", checked: !localStorage.getItem(KEYS_OFF), onchange });
  dialog({
    title: "Keyboard shortcuts",
    body: [facts(keys.map(([key, what]) => [h("kbd", key), what])), field("Enable single-key shortcuts", isOn)],
  });
}

export function openPalette(namespace, pages) {
  const choices = withKeys(pages).map(({ name, title }) => ({ text: title, note: "page", address: href(name) }));
  let found = [];
  let chosen = 0;
  const choose = (choice) => {
    element.close();
    go(choice.address);
  };
  const draw = () => {
    const words = input.value.toLowerCase().split(/[\s/]+/);
    const matches = ({ text, note }) => words.every((word) => `${text} ${note}`.toLowerCase().includes(word));
    // Matches on the name rank above matches on the kind.
    const isNamed = ({ text }) => words.some((word) => text.toLowerCase().includes(word));
    found = choices
      .filter(matches)
      .sort((one, other) => Number(isNamed(other)) - Number(isNamed(one)))
      .slice(0, CHOICES_SHOWN);
    chosen = Math.max(0, Math.min(chosen, found.length - 1));
    const option = (choice, index) =>
      h(
        "li",
        { role: "option", id: `choice-${index}`, "aria-selected": index === chosen, onclick: () => choose(choice) },
        h("span", choice.text),
        h("span", { class: "muted" }, choice.note),
      );
    fill(list, found.map(option));
    list.hidden = !found.length;
    input.ariaExpanded = String(found.length > 0);
    input.setAttribute("aria-activedescendant", found.length ? `choice-${chosen}` : "");
  };
  const onkeydown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    chosen += step;
    if (step) draw();
    else if (found[chosen]) choose(found[chosen]);
  };
  const oninput = () => {
    chosen = 0;
    draw();
  };
  const input = h("input", {
    role: "combobox",
    "aria-label": "Page or object",
    "aria-controls": "choices",
    oninput,
    onkeydown,
  });
  const list = h("ul", { id: "choices", role: "listbox", "aria-label": "Results" });
  const element = modal("Go to", [input, list], "palette");
  element.setAttribute("closedby", "any");
  draw();
  (async () => {
    for (const kind of SEARCHED_KINDS) {
      if (!element.open) return;
      choices.push(...(await objectChoices(kind, namespace)));
      draw();
    }
    // Kinds come last, so that "web" finds a Deployment named web before the webhook kinds.
    const kinds = await import("../lib/discovery.js")
      .then(({ listableKinds }) => listableKinds(namespace))
      .catch(() => []);
    choices.push(
      ...kinds.map(({ kind, resource }) => ({
        text: kind,
        note: `all ${resource}`,
        address: href("objects", resource),
      })),
    );
    draw();
  })();
}

async function objectChoices(served, namespace) {
  const [address, kind] = [path(served, namespace), served.kind ?? served];
  if (!(await may(permissionFor("list", address)))) return [];
  const { items } = await api.get(address, { headers: NAMES_ONLY }).catch(() => ({ items: [] }));
  return (items ?? []).map(({ metadata: { name, namespace = "", labels = {} } }) => ({
    text: name,
    note: `${kind === "Deployment" && labels[DATABASE_LABEL] ? "Database" : kind} ${namespace}`,
    address: objectHref(kind, namespace, name),
  }));
}
