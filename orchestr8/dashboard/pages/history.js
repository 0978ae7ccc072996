// The History page: the revisions of one object of any kind, even a deleted one.

import { subjectOf, timeline } from "../components/timeline.js";
import { findKind } from "../lib/discovery.js";
import { action, go, h, href } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  const subject = subjectOf(page.parts);
  const { resource: kind, namespace, name } = subject;
  const whole = h("a", { href: href("timeline", namespace, kind, name) }, "Timeline");
  page.title(`History of ${name}`, whole, namespace, kind);
  page.command(`orchestr8 history ${subject.words}`);
  const served = await findKind(kind, page.signal);
  if (served) {
    const need = { verb: "update", group: served.group, resource: served.plural, namespace, name };
    page.actions(action("Edit", { need, run: () => go(href("edit", namespace, kind, name)) }));
  }
  return h("div", { class: "card" }, await timeline(subject, page, { revisionsOnly: true }));
}
