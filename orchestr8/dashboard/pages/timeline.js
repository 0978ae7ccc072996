// The Timeline page for the cluster, the selected namespace or one object.

import { subjectOf, timeline } from "../components/timeline.js";
import { h, href, objectLink, quote } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  const subject = page.parts.length ? subjectOf(page.parts) : { namespace: page.namespace };
  const { resource, namespace, name } = subject;
  if (name) {
    const all = h("a", { href: href("timeline") }, "Timeline");
    page.title(`Timeline of ${name}`, all, namespace, objectLink(resource, namespace, name, `${resource} ${name}`));
  }
  page.command(`orchestr8 timeline ${subject.words ?? (namespace ? `-n ${quote(namespace)}` : "-A")}`);
  return h("div", { class: "card" }, await timeline(subject, page));
}
