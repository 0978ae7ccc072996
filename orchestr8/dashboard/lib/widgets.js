// Small widgets shared by all pages.

import { byId, clean, fill, h } from "./dom.js";
import { errorText } from "./error_text.js";

const TOAST_MS = { bad: 15_000, "warn pinned": 15_000, other: 6_000 };
let ids = 0;
let toastTimer;

export function newId() {
  return `id-${++ids}`;
}

/** Returns a status as a shape and a word, never as a colour alone. Tones: ok, busy, warn, bad, idle, unknown. */
export function status(tone, word) {
  return h("span", { class: `status ${tone}` }, word);
}

export function section(title, ...children) {
  return h("section", { class: "card" }, h("h2", title), children);
}

/** Renders [label, value] pairs as a description list, skipping falsy pairs and missing values. */
export function facts(pairs) {
  const given = pairs.filter((pair) => pair && ![undefined, null, false, ""].includes(pair[1]));
  return h(
    "dl",
    { class: "facts" },
    given.map(([label, value]) => h("div", h("dt", label), h("dd", value))),
  );
}

export function notice(tone, ...children) {
  return h("div", { class: `notice ${tone}` }, children);
}

export function empty(...text) {
  return h("p", { class: "empty" }, text);
}

export function failure(error) {
  return notice(error.status === 403 || error.status === 404 ? "warn" : "bad", errorText(error.message));
}

export function field(label, input, hint) {
  input.id ||= newId();
  const help = hint && h("small", { id: newId(), class: "muted" }, hint);
  if (help) input.setAttribute("aria-describedby", help.id);
  return h("div", { class: "field" }, h("label", { for: input.id }, label), input, help);
}

export function meter(fraction, label, tone = fraction > 0.95 ? "bad" : fraction > 0.85 ? "warn" : "ok") {
  const width = `${Math.min(100, Math.max(0, 100 * fraction || 0))}%`;
  const bar = h("span", { class: `bar ${tone}`, "aria-hidden": "true" }, h("span", { style: { width } }));
  return h("span", { class: "meter" }, bar, label);
}

/** Returns a command line with a button that copies exactly the displayed text. */
export function command(text) {
  const copy = () =>
    navigator.clipboard.writeText(clean(text)).then(
      () => announce("Copied."),
      () => announce("Your browser blocked the copy. Select the text and copy it manually.", "warn"),
    );
  const button = h(
    "button",
    { type: "button", class: "quiet", "aria-label": "Copy the command", onclick: copy },
    "Copy",
  );
  return h("div", { class: "command" }, h("code", text), button);
}

/** Returns a user's name without the prefix that all token users share. */
export function shortUserName(user) {
  return user.replace(/^system:serviceaccount:orchestr8-users:/, "");
}

/** Quotes a word for the shell, if necessary. */
export function quote(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${String(word).replaceAll("'", "'\\''")}'`;
}

/**
 * Shows a toast in the page's live region, which screen readers announce. The tone "spoken" is not visible. The tone
 * "warn pinned" qualifies a success, so the report of that success does not replace it.
 */
export function announce(text, tone = "ok") {
  const line = byId("said", HTMLElement);
  const isCovered = tone === "spoken" ? line.querySelector(".toast") : tone === "ok" && line.querySelector(".pinned");
  if (isCovered) return void line.append(h("span", { class: "sr-only" }, text));
  fill(line, h("span", { class: tone === "spoken" ? "sr-only" : `toast ${tone}` }, text));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => fill(line), TOAST_MS[tone] ?? TOAST_MS.other);
}

/** Returns a tab group. Each tab is rendered when first selected and then kept. The selection is stored in the URL. */
export function tabs(all, page) {
  const panel = h("div", { role: "tabpanel", id: newId(), class: "stack" });
  const drawn = [];
  let chosen;
  const choose = async (index) => {
    chosen = index;
    buttons.forEach((button, each) => {
      button.ariaSelected = each === index;
      button.tabIndex = each === index ? 0 : -1;
    });
    panel.setAttribute("aria-labelledby", buttons[index].id);
    drawn[index] ??= (async () => all[index].draw())().catch(failure);
    const content = await drawn[index];
    if (chosen === index) fill(panel, content);
  };
  const buttons = all.map(({ label }, index) => {
    const onclick = () => {
      page?.setQuery({ tab: index ? label.toLowerCase() : "" });
      choose(index);
    };
    return h("button", { type: "button", role: "tab", id: newId(), "aria-controls": panel.id, onclick }, label);
  });
  const onkeydown = ({ key }) => {
    const index = { ArrowLeft: chosen - 1, ArrowRight: (chosen + 1) % all.length, Home: 0, End: -1 }[key];
    if (index === undefined) return;
    buttons.at(index).focus();
    buttons.at(index).click();
  };
  choose(
    Math.max(
      0,
      all.findIndex(({ label }) => label.toLowerCase() === page?.query.get("tab")),
    ),
  );
  return h("div", { class: "stack" }, h("div", { role: "tablist", onkeydown }, buttons), panel);
}
