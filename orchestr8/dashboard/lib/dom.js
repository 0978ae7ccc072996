// Builds DOM elements. Strings always become text nodes, so user input can never be interpreted as markup.

// biome-ignore lint/suspicious/noControlCharactersInRegex: matching control characters is the purpose
const INVISIBLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
const SHOWN_ATTRIBUTES = new Set(["title", "aria-label", "placeholder", "data-label"]);
const FOCUSABLE = "a[href], button, input, select, textarea, summary, [tabindex]";

/** Escapes control characters and bidirectional marks, which could hide or reorder text. */
export function clean(text) {
  return String(text)
    .replaceAll("\r\n", "\n")
    .replace(INVISIBLE, (mark) => `\\u${mark.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/**
 * Creates an element from optional attributes and children. `value` is not escaped, because it may be sent back.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {...unknown} rest
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, ...rest) {
  return build(document.createElement(tag), rest);
}

/**
 * Creates an SVG element, as `h` does for HTML.
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {...unknown} rest
 * @returns {SVGElementTagNameMap[Tag]}
 */
export function svg(tag, ...rest) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), rest);
}

/**
 * Returns an element of the static HTML, and checks its type.
 * @template {HTMLElement} T
 * @param {string} id
 * @param {new () => T} type
 * @returns {T}
 */
export function byId(id, type) {
  const element = document.getElementById(id);
  if (!(element instanceof type)) throw new Error(`#${id} is missing or is not a ${type.name}`);
  return element;
}

/**
 * Replaces the children. Unchanged nodes are not touched, and the focus moves to the focused element's replacement.
 * A `details` element with a `data-key` stays open if the one with the same key was.
 */
export function fill(parent, ...children) {
  const focused = document.activeElement;
  const place = focused !== parent && parent.contains(focused) ? focusable(parent).indexOf(focused) : -1;
  const openKeys = new Set(disclosures(parent).flatMap((each) => (each.open ? each.dataset.key : [])));
  const wanted = nodes(children);
  const kept = new Set(wanted);
  for (const old of [...parent.childNodes]) if (!kept.has(old)) old.remove();
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
  if (openKeys.size) for (const each of disclosures(parent)) each.open ||= openKeys.has(each.dataset.key);
  if (place >= 0 && document.activeElement !== focused) {
    const all = focusable(parent);
    const name = focusName(focused);
    const same = focusName(all[place]) === name ? all[place] : all.find((each) => focusName(each) === name);
    (focused?.isConnected ? focused : (same ?? all[place]))?.focus({ preventScroll: true });
  }
  return parent;
}

function disclosures(parent) {
  return [...parent.querySelectorAll("details[data-key]")];
}

function focusable(parent) {
  return [...parent.querySelectorAll(FOCUSABLE)];
}

function focusName(element) {
  return element && (element.dataset.key ?? element.getAttribute("aria-label") ?? element.textContent);
}

function build(element, rest) {
  const attributes = rest[0]?.constructor === Object ? rest.shift() : {};
  element.append(...nodes(rest));
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === null) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2).toLowerCase(), value);
    else if (name === "style") for (const each of Object.entries(value)) setStyle(element, ...each);
    else if (name === "value" && "value" in element) element.value = value;
    else if (typeof value === "boolean" && !name.startsWith("aria-") && name !== "spellcheck") {
      element.toggleAttribute(name, value);
    } else element.setAttribute(name, SHOWN_ATTRIBUTES.has(name) ? clean(value) : value);
  }
  return element;
}

function setStyle(element, name, value) {
  if (name.includes("-")) element.style.setProperty(name, value);
  else element.style[name] = value;
}

function nodes(children) {
  return children
    .flat(Infinity)
    .filter((each) => each !== null && each !== undefined && typeof each !== "boolean" && each !== "")
    .map((each) => (each instanceof Node ? each : document.createTextNode(clean(each))));
}
