// Renders the status of an Application (api/application.py), for the list and for its page.

import { age, h, status } from "../../lib/ui.js";
import { lines, muted } from "../object_parts.js";

export const APPLICATION = {
  kind: "Application",
  group: "ops.orchestr8.io",
  version: "v1",
  plural: "applications",
  namespaced: true,
};
const TONES = {
  Healthy: "ok",
  Releasing: "busy",
  Starting: "busy",
  Degraded: "warn",
  Down: "bad",
  Stopped: "idle",
  Sleeping: "idle",
};

/** @param {ApiObject} application */
export const healthOf = ({ status: { health = "Unknown" } = {} }) => ({
  tone: TONES[health] ?? "unknown",
  word: health,
});

/** @param {ApiObject} application */
export function lastBackupOf({ status: { lastBackup = "", data = "", claims = [], unprotected = [] } = {} }) {
  if (lastBackup) return [age(lastBackup), " ago", unprotected.length ? ", in part" : ""];
  return claims.length || unprotected.length ? status("warn", data || "not backed up") : muted("no data");
}

/**
 * Returns what the loss of the application's nodes would cost now, or "" if it has no data.
 * @param {ApiObject} application
 */
export function atRiskOf({ status: { atRisk = "" } = {} }) {
  const [, period] = /^<(.+)/.exec(atRisk) ?? [];
  return period ? `under ${period} of writes` : atRisk && status("warn", atRisk);
}

export const urlLink = (url) =>
  /^https?:\/\//.test(url) ? h("a", { href: url, target: "_blank", rel: "noopener noreferrer" }, url) : url;

export const notBackedUp = ({ status: { unprotected } }) => ["Not backed up", unprotected && lines(unprotected)];
