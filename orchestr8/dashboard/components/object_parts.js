// Columns and sections shared by the workload, pod, network and storage pages.
import {
  action,
  age,
  facts,
  h,
  href,
  isKnownToBeAllowed,
  notice,
  objectLink,
  path,
  quote,
  requireKind,
  status,
  table,
} from "../lib/ui.js";
import { problemList } from "./problem_list.js";
import { imagesOf, podState, restartsOf } from "./workload_state.js";

/** Returns the command-line option that selects the page's namespace. */
export const scopeOption = (namespace) => (namespace ? `-n ${quote(namespace)}` : "-A");

/** Returns the command-line arguments that select an object. */
export const named = ({ kind, metadata }) =>
  `${kind.toLowerCase()}/${quote(metadata.name)} ${scopeOption(metadata.namespace)}`;

export const keyOf = ({ metadata }) => `${metadata.namespace}/${metadata.name}`;

export const lines = (items) => (items.length ? items.map((each) => h("div", each)) : muted("none"));

export const muted = (text) => h("span", { class: "muted" }, text);

export const textColumn = (title, text, more) => ({ title, cell: text, text, ...more });

export function stateColumn(stateOf) {
  const cell = (object) => status(stateOf(object).tone, stateOf(object).word);
  return { title: "State", class: "state", cell, text: (object) => stateOf(object).word };
}

/**
 * Returns the name column, plus a namespace column if the list spans namespaces.
 * @param {string} namespace
 * @param {(object: ApiObject) => unknown} [cell]
 * @returns {Column[]}
 */
export function nameColumns(
  namespace,
  cell = ({ kind, metadata }) => objectLink(kind, metadata.namespace, metadata.name),
) {
  const name = { title: "Name", cell, text: (object) => object.metadata.name };
  return namespace ? [name] : [name, textColumn("Namespace", (object) => object.metadata.namespace)];
}

export const ageColumn = {
  title: "Age",
  cell: (object) => age(object.metadata.creationTimestamp),
  text: () => "",
  sort: (object) => -Date.parse(object.metadata.creationTimestamp),
};

/** Returns the image name without its registry and path, which are the same in most rows. */
export const imageTag = (image) => h("span", { class: "mono", title: image }, shortenDigest(image.split("/").pop()));

export const shortenDigest = (image) => image.replace(/(@\w+:\w{12})\w+/, "$1");

export const imagesColumn = {
  title: "Images",
  class: "secondary",
  cell: (object) => lines(imagesOf(object).map(imageTag)),
  text: (object) => imagesOf(object).join(" "),
};

export function nodeLink(name) {
  if (!name) return muted("none");
  return isKnownToBeAllowed({ verb: "list", kind: "Node" }) ? objectLink("Node", "", name) : name;
}

/**
 * @param {string} namespace
 * @param {{singleNode?: boolean} & Partial<TableOptions>} [options]
 */
export function podTable(namespace, { singleNode = false, ...options } = {}) {
  const ready = (pod) => (pod.status?.containerStatuses ?? []).filter((each) => each.ready).length;
  const columns = [
    ...nameColumns(namespace),
    stateColumn(podState),
    textColumn("Ready", (pod) => `${ready(pod)}/${pod.spec.containers.length}`),
    textColumn("Restarts", (pod) => String(restartsOf(pod)), { sort: restartsOf, class: "number secondary" }),
    imagesColumn,
    !singleNode &&
      textColumn("Node", (pod) => pod.spec.nodeName ?? "none", { cell: (pod) => nodeLink(pod.spec.nodeName) }),
    ageColumn,
  ].filter(Boolean);
  return table({ label: "Pods", columns, compact: true, empty: "There are no pods.", ...options });
}

/** @param {ApiObject} object */
export function labelFacts({ metadata }) {
  const pairs = (map = {}) =>
    lines(
      Object.entries(map)
        .filter(([key]) => key !== "kubectl.kubernetes.io/last-applied-configuration")
        .map(([key, value]) => h("span", { class: "mono" }, `${key}=${value}`)),
    );
  return facts([
    ["Labels", pairs(metadata.labels)],
    ["Annotations", pairs(metadata.annotations)],
  ]);
}

/** Returns an element that lists the problems whose subject, or an affected workload, `matches`. */
export async function problemsOf(page, matches) {
  const list = problemList([]);
  const isShown = ({ subject, affects = [] }) => [subject, ...affects].some((each) => matches(each));
  await page.problems(({ problems }) => list.show(problems.filter(isShown)));
  return list;
}

/**
 * Keeps `list` filled from an API path, and returns an element with the list or the error. Without the permission, the
 * element and its section are absent.
 */
export async function listOrReason(page, listPath, list, rowsOf = (items) => items) {
  const box = h("div", list);
  const draw = (items, error) => {
    list.show(rowsOf(items));
    box.toggleAttribute("data-denied", error?.status === 403);
    if (error) box.replaceChildren(notice("idle", error.message));
    else if (!list.parentNode) box.replaceChildren(list);
  };
  await page.live(listPath, draw, { optional: true });
  return box;
}

/**
 * Returns an Edit button. For a custom kind, pass its entry from discovery.js as `served`.
 * @param {ApiObject} object
 */
export function editButton({ kind, metadata: { namespace, name } }, served = requireKind(kind), onSaved = () => {}) {
  const run = async () => {
    const { openEditor } = await import("./edit.js");
    if (await openEditor({ path: path(served, namespace, name), title: `Edit ${kind} ${name}` })) await onSaved();
  };
  return action("Edit", {
    need: { verb: "update", group: served.group, resource: served.plural, namespace, name },
    run,
  });
}

export function goneNotice(kind, namespace, name) {
  const timeline = h("a", { href: href("timeline", namespace, kind.toLowerCase(), name) }, "Its timeline");
  return notice(
    "idle",
    `${kind} ${name} was not found in namespace ${namespace}. `,
    timeline,
    " shows what happened to it.",
  );
}

/** Makes the router render the current page from scratch. */
export const redrawPage = () => dispatchEvent(new Event("hashchange"));
