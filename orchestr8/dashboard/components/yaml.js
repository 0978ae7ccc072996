// Highlights YAML. Only Prism's tokenizer is used, because the content security policy forbids inserting HTML.

import "../vendor/prism/prism-core.min.js";
import "../vendor/prism/prism-yaml.min.js";
import { clean, field, fill, h } from "../lib/ui.js";

const MAX_CHARS = 50_000; // highlighting more would make typing slow
const LONG_LINE = /(^.{1000,}$)/m; // left plain, because Prism's patterns can take quadratic time on a line

/** Returns the text as a list of strings and highlighted elements. */
export function highlightYaml(text) {
  if (text.length > MAX_CHARS) return [text];
  return text.split(LONG_LINE).flatMap((part, index) => (index % 2 ? part : tokenize(part).map(renderToken)));
}

/** Prism recognises a key only if white space follows its colon, which a single line of a diff may lack. */
function tokenize(text) {
  const { Prism } = globalThis;
  const tokens = Prism.tokenize(text.endsWith(":") ? `${text}\n` : text, Prism.languages.yaml);
  return text.endsWith(":") && tokens.at(-1) === "\n" ? tokens.slice(0, -1) : tokens;
}

function renderToken(token) {
  if (typeof token === "string") return token;
  const content = [token.content].flat().map(renderToken);
  return token.type === "punctuation" ? content : h("span", { class: `yaml-${token.type}` }, content);
}

export function yamlView(text, label, role = "region") {
  return h("pre", { class: "text", tabindex: 0, role, "aria-label": label }, highlightYaml(text));
}

/**
 * Returns a labelled editor with its `textarea` and `setText(text)`. A highlighted copy lies behind the textarea, so
 * undo, selection and screen readers work as usual.
 */
export function yamlField(label, attributes, hint) {
  const textarea = h("textarea", { wrap: "off", spellcheck: false, autocapitalize: "off", ...attributes });
  const element = field(label, textarea, hint);
  const copy = h("pre");
  const box = h("div", { class: "yaml-editor" }, h("div", { "aria-hidden": "true" }, copy));
  textarea.replaceWith(box);
  box.append(textarea);

  const followScroll = () => {
    copy.style.translate = `${-textarea.scrollLeft}px ${-textarea.scrollTop}px`;
  };
  const highlight = () => {
    const text = textarea.value;
    // Escaped control characters would shift the copy against the caret.
    const isHighlighted = text !== "" && text.length <= MAX_CHARS && clean(text) === text;
    box.classList.toggle("highlighted", isHighlighted);
    fill(copy, isHighlighted && highlightYaml(text));
    followScroll();
  };
  textarea.addEventListener("input", highlight);
  textarea.addEventListener("scroll", followScroll);
  new ResizeObserver(followScroll).observe(textarea); // detaching an element resets its position without an event
  const setText = (text) => {
    textarea.value = text;
    highlight();
  };
  return Object.assign(element, { textarea, setText });
}
