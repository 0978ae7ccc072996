// The requests of the one operation that goes back (master/past/route.py), and their equivalent commands.

import { api, quote } from "../../lib/ui.js";
import { named } from "../object_parts.js";

/** Dispatches "finished" whenever an operation that this tab has started ends. */
export const rewinds = new EventTarget();

/** @returns {RewindTarget} */
export const targetOf = ({ kind, metadata: { namespace, name } }) => ({
  namespace,
  kind: kind === "Application" ? "app" : kind.toLowerCase(),
  name,
});

/** @param {RewindTarget} target */
export const rewindPath = ({ namespace, kind, name }) =>
  `/orchestr8/v1/rewind/${[namespace, kind, name].map(encodeURIComponent).join("/")}`;

const workloadKind = (kind) => (["app", "database"].includes(kind) ? "deployment" : kind);

/**
 * Returns the permissions that going back requires. Replacing data needs the permission to delete claims.
 * @param {RewindTarget} target
 */
export const permissionsFor = ({ namespace, kind, name }, { data }) => [
  { verb: "patch", kind: workloadKind(kind), namespace, name },
  ...(data ? [{ verb: "delete", kind: "PersistentVolumeClaim", namespace }] : []),
];

const isTime = (to) => /^\d/.test(to);

/** Writes a time with the browser's offset, because a refusal quotes times in the zone of the request. */
function inOwnZone(time) {
  const date = new Date(time);
  const minutes = -date.getTimezoneOffset();
  const offset = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  const seconds = new Date(date.getTime() + minutes * 60_000).toISOString().slice(0, 19);
  const fraction = time.match(/\.\d+/)?.[0] ?? ""; // a Date would drop the microseconds of a snapshot's time
  return `${seconds}${fraction}${minutes < 0 ? "-" : "+"}${offset}`;
}

/** @param {RewindRequest} request */
export const parametersOf = ({ to, data, include = [] }) => ({ to: isTime(to) ? inOwnZone(to) : to, data, include });

/**
 * Resolves to the plan (master/past/preview.py), and changes nothing.
 * @param {RewindTarget} target
 * @param {RewindRequest} request
 */
export function readPlan(target, request) {
  const { to, data, include } = parametersOf(request);
  return api.get(`${rewindPath(target)}?${new URLSearchParams({ to, data: String(data), include: include.join() })}`);
}

/**
 * @param {RewindTarget} target
 * @param {RewindRequest} request
 */
export function commandFor({ namespace, kind, name }, request) {
  const { to, data, include } = parametersOf(request);
  const subject = { kind: kind === "database" ? "deployment" : kind, metadata: { namespace, name } };
  const included = include.map((each) => ` --include ${quote(each)}`).join("");
  if (to === "backup/latest") return `orchestr8 database restore ${quote(name)} -n ${quote(namespace)}`;
  if (to === "previous") return `orchestr8 rollout undo ${named(subject)}`;
  if (to.startsWith("revision/"))
    return `orchestr8 rollout undo ${named(subject)} --to-revision ${quote(to.split("/")[1])}`;
  if (!isTime(to)) return `orchestr8 rollback ${named(subject)} --to-point ${quote(to)}${included}`;
  return data
    ? `orchestr8 rollback ${named(subject)} --at ${quote(to)}${included}`
    : `orchestr8 revert ${named(subject)}`;
}
