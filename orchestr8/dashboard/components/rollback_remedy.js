// The Roll back button of a problem's card. Its module is loaded only if a problem has that remedy.

import { fill, h, kindOf, requireKind } from "../lib/ui.js";

/** @param {ApiObject} problem */
export function rollBackRemedy({ subject: { kind, ...metadata }, remedy }) {
  if (!kindOf(kind) || !/^orchestr8 (rollout undo|rollback) /.test(remedy)) return null;
  const revision = Number(remedy.match(/--to-revision[ =](\d+)/)?.[1]) || undefined;
  const place = h("span");
  import("./past/buttons.js").then(({ rollBackButton }) =>
    fill(place, rollBackButton({ kind: requireKind(kind).kind, metadata }, revision)),
  );
  return place;
}
