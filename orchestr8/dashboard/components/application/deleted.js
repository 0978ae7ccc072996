// The page of an application that does not exist. If it was deleted, its timeline remains for seven days.

import { action, h, notice } from "../../lib/ui.js";
import { named } from "../object_parts.js";
import { restoreApplication } from "../past/buttons.js";
import { permissionsFor, targetOf } from "../past/request.js";
import { pastTimeline } from "../past/timeline.js";
import { TIME } from "../volume_actions.js";

/**
 * Resolves to nothing if the history has no such application.
 * @param {Page} page
 */
export async function deletedApplication(page, app) {
  const target = targetOf(app);
  const { namespace, name } = target;
  /** @type {ApiObject | undefined} */
  let deletion;
  const timeline = await pastTimeline(page, target, (entries) => {
    deletion = entries.find(({ type, text }) => type === "deletion" && text.startsWith("app/"));
  });
  if (!deletion) return null;
  const { time, to, author } = deletion;
  const need = permissionsFor(target, { data: true });
  page.command(`orchestr8 rollback ${named(app)} --dry-run`);
  page.actions(action("Restore", { need, primary: true, run: () => restoreApplication(namespace, name, to) }));
  const when = `${TIME.format(new Date(time))}${author ? ` by ${author}` : ""}`;
  return h("div", { class: "stack" }, notice("warn", `Application ${name} was deleted on ${when}.`), timeline);
}
