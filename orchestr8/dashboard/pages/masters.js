// The Masters page: the masters, their store, backups, certificates and versions.

import { targetSummary } from "../components/backup_target/summary.js";
import { problemsOf } from "../components/object_parts.js";
import { backUpButton } from "../components/problem_list.js";
import {
  action,
  age,
  api,
  bytes,
  duration,
  empty,
  facts,
  fill,
  h,
  may,
  meter,
  missingPermission,
  notice,
  now,
  section,
  status,
  table,
} from "../lib/ui.js";

const OWN = "/orchestr8/v1";
const EVERYTHING = { verb: "*", group: "*", resource: "*" }; // backups contain all Secrets
const SOON_DAYS = 30;
const BACKUPS_SHOWN = 8;

/** @param {Page} page */
export default async function (page) {
  page.command("orchestr8 master list");
  const missing = await missingPermission({ verb: "get", path: `${OWN}/status` });
  if (missing) return notice("idle", `This page requires cluster-wide access. ${missing}`);

  const [store, versions, summary, files, certificates] = Array.from({ length: 5 }, () => h("div", { class: "stack" }));
  for (const place of [files, certificates]) fill(place, empty("Loading…"));
  const masters = table({ label: "Masters", columns: MASTER_COLUMNS, key: (each) => each.name, filter: false });
  const backups = table({
    label: "Backups",
    columns: BACKUP_COLUMNS,
    key: (each) => each.name,
    filter: false,
    empty: "No backup yet.",
  });
  const holders = table({ label: "Certificates", columns: CERTIFICATE_COLUMNS, key: (each) => each.kind + each.name });
  const mayListBackups = await may(EVERYTHING);

  async function readStatus() {
    const { status: cluster } = await api.get(`${OWN}/problems`, { signal: page.signal });
    masters.show(cluster.masters.map((each) => ({ ...each, quorum: cluster.quorum })));
    fill(store, storeFacts(cluster));
    fill(versions, versionFacts(cluster));
    fill(summary, cluster.backup && backupFacts(cluster.backup));
  }

  async function readBackups() {
    if (!mayListBackups)
      return fill(files, h("p", { class: "muted" }, "Only administrators may list backups: they contain all Secrets."));
    const { masters: all } = await api.get(`${OWN}/backups`, { signal: page.signal });
    backups.show(newestBackups(all));
    fill(
      files,
      all.filter((each) => each.problem).map((each) => notice("warn", `${each.master}: ${each.problem}`)),
      backups,
    );
  }

  async function readCertificates() {
    if (!mayListBackups)
      return fill(certificates, h("p", { class: "muted" }, "Only administrators may list certificates."));
    const report = await api.get(`${OWN}/certificates`, { signal: page.signal });
    holders.show([
      ...report.authorities.map((each) => ({ ...each, kind: "CA" })),
      ...report.hosts.map((each) => ({ ...each, kind: each.role })),
      ...report.people.map((each) => ({ ...each, kind: "user" })),
    ]);
    fill(certificates, report.rotation && !report.rotation.finished && notice("busy", report.rotation.line), holders);
  }

  // These requests contact every host, so they are slow when a master is down. The page does not wait for them.
  const withErrorNotice = (place, read) => () => read().catch((error) => fill(place, notice("idle", error.message)));
  const slow = Promise.all([
    page.every(60, withErrorNotice(files, readBackups)),
    page.every(60, withErrorNotice(certificates, readCertificates)),
  ]);
  page.actions(backUpButton(readBackups));
  const [problems] = await Promise.all([
    problemsOf(page, ({ kind }) => kind === "master" || kind === "cluster"),
    page.every(2, readStatus),
    Promise.race([slow, new Promise((done) => setTimeout(done, 350))]),
  ]);
  return [
    problems,
    masters,
    h("div", { class: "grid" }, section("Store", store), section("Versions", versions)),
    section("Backups", summary, files),
    mayListBackups && section("Backup target", targetSummary(page)),
    section("Certificates", certificates),
  ];
}

const unknown = () => h("span", { class: "muted" }, "unknown");

const MASTER_COLUMNS = [
  { title: "Master", cell: ({ name }) => h("strong", name) },
  { title: "State", cell: ({ connected }) => (connected ? status("ok", "connected") : status("bad", "unreachable")) },
  { title: "Role", cell: ({ role, quorum }) => (role === "leader" && !quorum ? "last leader" : role) },
  { title: "Address", cell: ({ address }) => h("span", { class: "mono" }, address) },
  { title: "Lag", sort: (each) => each.lagEntries ?? 0, cell: lag },
  { title: "", cell: leadButton },
];

function lag({ role, quorum, lagEntries, lastContactSeconds }) {
  if (role === "leader" && quorum) return "none";
  if (lagEntries === null) return unknown();
  const silent = lastContactSeconds >= 5 ? `, no contact for ${duration(lastContactSeconds)}` : "";
  return (lagEntries ? `${lagEntries} entries` : "none") + silent;
}

function leadButton({ name, role, connected }) {
  if (role !== "voter" || !connected) return null;
  const path = `${OWN}/masters/transfer-leadership`;
  return action(`Make ${name} leader`, {
    need: EVERYTHING,
    confirm: `Leadership will be transferred to ${name}. Writes pause briefly; pods are not affected.`,
    run: () => api.post(path, { to: name }),
    done: `${name} is now the leader.`,
  });
}

function storeFacts({ store, answeredBy, term, revision }) {
  const share = (used, all, write) => all > 0 && meter(used / all, `${write(used)} of ${write(all)}`);
  const check = store.selfCheck;
  const odd = check ? [...check.odd, ...check.undecided] : [];
  return facts([
    ["Reported by", `${answeredBy}, term ${term}, revision ${revision}`],
    [
      "fsync p99",
      store.fsyncP99Seconds == null
        ? "no writes in the last minute"
        : `${(store.fsyncP99Seconds * 1000).toFixed(1)} ms`,
    ],
    ["Objects", share(store.objects, store.objectsMax, (count) => count.toLocaleString("en"))],
    ["Size", share(store.bytes, store.bytesMax, bytes)],
    ["Disk", share(store.diskTotalBytes - store.diskFreeBytes, store.diskTotalBytes, bytes)],
    [
      "Replicas",
      check
        ? status(
            odd.length ? "bad" : "ok",
            `${odd.length ? `differ on ${odd.join(", ")}` : "agree"}, ${duration(check.secondsAgo)} ago`,
          )
        : "not compared yet",
    ],
  ]);
}

function versionFacts({ masters, nodes, upgrade }) {
  const hosts = [
    ...masters.map((each) => ({ ...each, name: `master ${each.name}` })),
    ...nodes.map((each) => ({ ...each, name: `node ${each.name}` })),
  ];
  const groups = Object.entries(Object.groupBy(hosts, ({ version }) => version.replace(/^v/, "") || "unknown"));
  const differ = groups.filter(([version]) => version !== "unknown").length > 1;
  return [
    h(
      "p",
      differ ? status("warn", "The hosts run different versions") : status("ok", "All hosts run the same version"),
    ),
    upgrade?.line && h("p", upgrade.line),
    groups.map(([version, all = []]) =>
      h("div", h("code", version), h("p", { class: "muted" }, all.map(({ name }) => name).join(", "))),
    ),
  ];
}

function backupFacts({ newest, ageSeconds, count, folder, copies }) {
  const copy = ({ target, problem }) => h("div", status(problem ? "bad" : "ok", target), problem && ` ${problem}`);
  return facts([
    ["Newest", newest ? `${duration(ageSeconds)} old` : "none yet"],
    ["Kept", [`${count} in `, h("code", folder)]],
    ["Off-site copies", copies.length ? copies.map(copy) : "None: backups are stored only on the masters."],
  ]);
}

const BACKUP_COLUMNS = [
  { title: "File", cell: ({ name }) => h("span", { class: "mono" }, name) },
  { title: "Age", sort: (each) => -Date.parse(each.header?.made_at), cell: ({ header }) => age(header?.made_at) },
  { title: "Reason", cell: ({ header, problem }) => (problem ? status("bad", problem) : header.reason) },
  { title: "Size", class: "number", sort: (each) => each.bytes, cell: (each) => bytes(each.bytes) },
  { title: "Stored on", cell: ({ masters }) => masters.join(", ") },
];

function newestBackups(masters) {
  const copies = masters.flatMap(({ master, entries }) => entries.map((entry) => ({ ...entry, master })));
  return [...Map.groupBy(copies, ({ name }) => name).values()]
    .map((same) => ({ ...same[0], masters: same.map(({ master }) => master) }))
    .sort((one, other) => (other.header?.made_at ?? "").localeCompare(one.header?.made_at ?? ""))
    .slice(0, BACKUPS_SHOWN);
}

const CERTIFICATE_COLUMNS = [
  { title: "Name", cell: ({ name }) => name },
  { title: "Type", cell: ({ kind }) => kind },
  { title: "Expires", sort: ({ notAfter }) => notAfter || Infinity, cell: expiry },
];

function expiry({ notAfter }) {
  if (!notAfter) return unknown();
  const seconds = notAfter - now() / 1000;
  if (seconds <= 0) return status("bad", "expired");
  return status(seconds < SOON_DAYS * 86_400 ? "warn" : "ok", `in ${duration(seconds)}`);
}
