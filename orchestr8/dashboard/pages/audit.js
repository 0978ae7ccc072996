// The Audit page: the requests recorded by all masters, newest first.

import { action, announce, api, field, fill, h, href, notice, quote, shortUserName, status, table } from "../lib/ui.js";

const VERBS = ["create", "update", "patch", "delete", "get", "connect", "revert", "impersonate"];
const PAGE_ENTRIES = 50;
const REFRESH_SECONDS = 5;

const COLUMNS = [
  {
    title: "Time",
    cell: ({ time }) => h("time", { datetime: time }, timeText(time)),
    sort: ({ time }) => Date.parse(time),
  },
  { title: "User", cell: ({ user, by }) => [by, user].filter(Boolean).map(shortUserName).join(" as ") },
  { title: "Verb", cell: ({ verb, dryRun }) => [verb, dryRun && [" ", h("span", { class: "badge" }, "dry run")]] },
  { title: "Object", cell: objectOf },
  {
    title: "Result",
    class: "state",
    cell: ({ code }) => status(code < 400 ? "ok" : code < 500 ? "warn" : "bad", resultOf(code)),
  },
  { title: "From", cell: ({ address, master }) => h("span", { class: "muted" }, `${address} via ${master}`) },
];

/** @param {Page} page */
export default async function (page) {
  const text = (name) => h("input", { name, size: 12, value: page.query.get(name) ?? "" });
  const verbs = [h("option", { value: "" }, "any"), VERBS.map((verb) => h("option", verb))];
  const form = h(
    "form",
    { class: "toolbar bottom", role: "search", onsubmit },
    field("User", text("user")),
    field("Verb", h("select", { name: "verb", value: page.query.get("verb") ?? "" }, verbs)),
    field("Resource", text("resource")),
    field("Name", text("name")),
    field(
      "Only failed",
      h("input", { type: "checkbox", name: "failed", value: "true", checked: page.query.has("failed") }),
    ),
    h("button", { class: "primary" }, "Search"),
  );
  const list = table({
    label: "Requests",
    columns: COLUMNS,
    key: ({ id }) => id,
    filter: false,
    compact: true,
    empty: "No matching requests.",
  });
  const missing = h("div", { class: "stack" });
  const older = action("Search older", { writes: false, run: () => read(next) });
  let wanted = Object.fromEntries(new FormData(form));
  let entries = [];
  let next = "";
  let isPaging = false;
  let questions = 0;

  function onsubmit(event) {
    event.preventDefault();
    wanted = { failed: "", ...Object.fromEntries(new FormData(form)) };
    page.setQuery(wanted);
    read().catch((error) => announce(error.message, "bad"));
  }

  async function read(before = "") {
    const question = ++questions;
    isPaging = !!before;
    page.command(commandOf(wanted, page.namespace));
    const query = new URLSearchParams({ ...wanted, namespace: page.namespace, limit: String(PAGE_ENTRIES), before });
    const answer = await api.get(`/orchestr8/v1/audit?${query}`, { signal: page.signal });
    if (question !== questions) return;
    const known = new Map(entries.map((each) => [each.id, each]));
    entries = [...(before ? entries : []), ...answer.entries.map((each) => known.get(each.id) ?? each)];
    next = answer.next;
    older.hidden = !next;
    list.show(entries);
    fill(missing, answer.masters.map(missingOf));
  }

  // Do not refresh while the user is reading older entries, which the refresh would remove.
  await page.every(REFRESH_SECONDS, () => isPaging || read());
  return [form, missing, list, older];
}

function missingOf({ name, problem, lost }) {
  if (problem) return notice("warn", `Requests to master ${name} are missing: ${problem}.`);
  return lost > 0 && notice("warn", `Master ${name} could not record ${lost} requests.`);
}

function timeText(time) {
  return new Date(time).toLocaleString("en-GB", {
    day: "numeric",
    month: "short",
    hour: "2-digit",
    minute: "2-digit",
    second: "2-digit",
  });
}

function resultOf(code) {
  return `${code < 400 ? "succeeded" : code < 500 ? "rejected" : "failed"} ${code}`;
}

function objectOf({ resource, namespace, name, path, code }) {
  if (!resource) return h("span", { class: "mono" }, path);
  const [kind] = resource.split("/");
  const hasHistory = name && code < 400 && !["backups", "databases", "masters", "users", "volumes"].includes(kind);
  const scope = kind === "namespaces" ? "" : namespace;
  const full = [scope, name].filter(Boolean).join("/");
  return [
    h("span", { class: "muted", title: resource }, resource.replace(/\.[^/]*/, "")),
    " ",
    hasHistory ? h("a", { href: href("history", scope, kind, name) }, full) : full,
  ];
}

/**
 * @param {ApiObject} filters
 * @param {string} namespace
 */
function commandOf({ user, verb, resource, name, failed }, namespace) {
  const words = [
    resource && quote(name ? `${resource}/${name}` : resource),
    !resource && name && `--name ${quote(name)}`,
    namespace && `-n ${quote(namespace)}`,
    user && `--user ${quote(user)}`,
    verb && `--verb ${verb}`,
    failed && "--failed",
  ];
  return ["orchestr8 audit", ...words.filter(Boolean)].join(" ");
}
