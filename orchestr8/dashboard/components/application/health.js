// The health of an application with its cause, and the places in the dashboard that lead on from there.

import { age, command, h, href, status } from "../../lib/ui.js";
import { inFormWords } from "../deploy/words.js";
import { muted } from "../object_parts.js";
import { healthOf } from "./summary.js";

const LOGS = { label: "Show the logs", query: { tab: "logs" } };
const RELEASES = { label: "Show the releases", query: { tab: "releases" } };
const TIMELINE = { label: "Show what changed", query: { tab: "timeline" } };
const DOMAINS = { label: "Show the domains", query: { tab: "domains" } };
const FAILED_REQUESTS = { label: "Show the failed requests", query: { tab: "logs", show: "requests", status: "5xx" } };
/** By the reasons in api/application.py. */
const NEXT_STEPS = {
  SiteDown: [LOGS, FAILED_REQUESTS, TIMELINE],
  HighErrorRate: [FAILED_REQUESTS, LOGS, TIMELINE],
  CertificateInvalid: [DOMAINS],
  NotServed: [DOMAINS, TIMELINE],
  PodsUnavailable: [LOGS, TIMELINE],
  DatabaseUnavailable: [{ label: "Show the databases", query: { tab: "databases" } }, LOGS],
  DatabaseMissing: [TIMELINE],
  ClaimMissing: [TIMELINE],
  VolumeFull: [{ label: "Show the volumes", query: { tab: "backups" } }],
};

export function healthView(app) {
  const { namespace, name } = app.metadata;
  const { message, reason, remedy, since } = app.status;
  const { tone, word } = healthOf(app);
  const steps = NEXT_STEPS[reason] ?? (["bad", "warn"].includes(tone) ? [RELEASES] : []);
  const link = ({ label, query }) => h("a", { class: "button", href: href("apps", namespace, name, query) }, label);
  const state = h("div", { class: "row" }, status(tone, word), since && muted(["for ", age(since)]));
  return h(
    "dl",
    { class: "health" },
    h("dt", { class: "sr-only" }, "Health"),
    h(
      "dd",
      state,
      message && h("p", inFormWords(message)),
      remedy && remedyView(remedy),
      steps.length > 0 && h("div", { class: "row" }, steps.map(link)),
    ),
  );
}

function remedyView(remedy) {
  if (remedy.startsWith("orchestr8 "))
    return h("details", { "data-key": "remedy" }, h("summary", "On the command line"), command(remedy));
  const advice = inFormWords(
    remedy
      .replace(/\. If it is still starting, see: .*/, "")
      .replace(/^deploy with --port /, "edit the application, and set its port to "),
  );
  return h(
    "p",
    h("strong", "Next: "),
    advice.split("`").map((each, index) => (index % 2 ? h("code", each) : each)),
  );
}
