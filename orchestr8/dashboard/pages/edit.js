// The Edit page: edits the object in the URL, or creates a new one.

import { editForm } from "../components/edit.js";
import { findKind } from "../lib/discovery.js";
import { go, h, href, kindOf, objectHref, objectLink, path, quote } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  const [given, kind, name] = page.parts;
  /** @param {ApiObject} object */
  const onSaved = ({ kind, metadata }) =>
    go(kindOf(kind) ? objectHref(kind, metadata.namespace, metadata.name) : href("timeline"));
  if (!name) {
    const namespace = page.namespace || "default";
    page.title("New object");
    page.command(`orchestr8 create -f FILE -n ${quote(namespace)}`);
    return h("div", { class: "card" }, await editForm({ namespace, onSaved }));
  }
  const served = await findKind(kind, page.signal);
  if (!served) throw new Error(`The cluster does not serve the kind ${kind}.`);
  const namespace = served.namespaced ? given : "";
  page.title(`Edit ${name}`, objectLink(kind, namespace, name, `${kind} ${name}`));
  page.command(`orchestr8 edit ${quote(`${kind}/${name}`)}${namespace && ` -n ${quote(namespace)}`}`);
  return h("div", { class: "card" }, await editForm({ path: path(served, namespace, name), onSaved }));
}
