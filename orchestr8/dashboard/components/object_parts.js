// Draws the columns and sections that the pages of workloads, pods, network and storage have in common.
import {
  action,
  age,
  facts,
  h,
  href,
  kindOf,
  notice,
  objectLink,
  path,
  problemList,
  quote,
  fill,
  status,
  table,
} from "../lib/ui.js";
import { imagesOf, podState, restartsOf } from "./workload_state.js";

/** Returns the option that gives a command the page's namespace. */
export const scopeOption = (namespace) => (namespace ? `-n ${quote(namespace)}` : "-A");

/** Returns the words that name an object in a command. */
export const named = ({ kind, metadata }) =>
  `${kind.toLowerCase()}/${quote(metadata.name)} ${scopeOption(metadata.namespace)}`;

export const keyOf = ({ metadata }) => `${metadata.namespace}/${metadata.name}`;

export const lines = (items) => (items.length ? items.map((each) => h("div", each)) : muted("none"));

export const muted = (text) => h("span", { class: "muted" }, text);

export const textColumn = (title, text, more) => ({ title, cell: text, text, ...more });

export function stateColumn(stateOf) {
  const cell = (object) => status(stateOf(object).tone, stateOf(object).word);
  return { title: "State", cell, text: (object) => stateOf(object).word };
}

/** Returns the column of names, and that of namespaces unless the list is of one. */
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

/** Returns the image without its registry and folders, which are alike in most rows. */
const imageTag = (image) =>
  h(
    "span",
    { class: "mono", title: image },
    image
      .split("/")
      .pop()
      .replace(/(@\w+:\w{12})\w+/, "$1"),
  );

export const imagesColumn = {
  title: "Images",
  cell: (object) => lines(imagesOf(object).map(imageTag)),
  text: (object) => imagesOf(object).join(" "),
};

export const nodeLink = (name) => (name ? objectLink("Node", "", name) : muted("none"));

export function podTable(namespace, { ofOneNode = false, ...options } = {}) {
  const ready = (pod) => (pod.status?.containerStatuses ?? []).filter((each) => each.ready).length;
  const columns = [
    ...nameColumns(namespace),
    stateColumn(podState),
    textColumn("Ready", (pod) => `${ready(pod)}/${pod.spec.containers.length}`),
    textColumn("Restarts", (pod) => String(restartsOf(pod)), { sort: restartsOf, class: "number" }),
    imagesColumn,
    !ofOneNode && textColumn("Node", (pod) => pod.spec.nodeName ?? "none", { cell: (pod) => nodeLink(pod.spec.nodeName) }),
    ageColumn,
  ].filter(Boolean);
  return table({ label: "Pods", columns, empty: "There are no pods.", ...options });
}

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

/** Returns an element with the problems whose subject `matches`, which is empty while there are none. */
export async function problemsOf(page, matches) {
  const box = h("div");
  await page.problems(({ problems }) => {
    const own = problems.filter(({ subject }) => matches(subject));
    fill(box, own.length > 0 && problemList(own));
  });
  return box;
}

/** Keeps `list` filled from a path that the user may lack the right for, and return it, or the reason in its place. */
export async function listOrReason(page, listPath, list, rowsOf = (items) => items) {
  const box = h("div", list);
  const draw = (items, error) => {
    list.show(rowsOf(items));
    if (error) box.replaceChildren(notice("idle", error.message));
    else if (!list.parentNode) box.replaceChildren(list);
  };
  await page.live(listPath, draw, { optional: true });
  return box;
}

/** `served` is needed for a custom kind, and is what discovery.js finds. */
export function editButton({ kind, metadata: { namespace, name } }, served = kindOf(kind), onSaved = () => {}) {
  const run = async () => {
    const { openEditor } = await import("./edit.js");
    if (await openEditor({ path: path(served, namespace, name), title: `Edit ${kind} ${name}` })) await onSaved();
  };
  return action("Edit", { need: { verb: "update", group: served.group, resource: served.plural, namespace, name }, run });
}

export function goneNotice(kind, namespace, name) {
  const timeline = h("a", { href: href("timeline", namespace, kind.toLowerCase(), name) }, "Its timeline");
  return notice(
    "idle",
    `There is no ${kind} ${name} in namespace ${namespace} now. `,
    timeline,
    " tells what became of it.",
  );
}

/** Lets the frame draw the present page from its beginning. */
export const drawAnew = () => dispatchEvent(new Event("hashchange"));

export async function timelineOf(page, { kind, metadata: { namespace, name } }) {
  const { timeline } = await import("./timeline.js");
  return h("div", { class: "card" }, await timeline({ resource: kind.toLowerCase(), namespace, name }, page));
}
