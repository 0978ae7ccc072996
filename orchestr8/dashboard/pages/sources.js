// The Sources page: lists git sources with their commit, last error and drift, and adds, syncs and removes them.

import { previewList } from "../components/application/previews.js";
import { releaseList, webhookView } from "../components/deploy/branch.js";
import {
  action,
  age,
  api,
  command,
  dialog,
  duration,
  empty,
  facts,
  field,
  fill,
  h,
  kindOf,
  notice,
  objectLink,
  quote,
  status,
} from "../lib/ui.js";

const SOURCES = "/orchestr8/v1/sources";
const OBJECTS_SHOWN = 100;

/** @param {Page} page */
export default async function (page) {
  page.title("Sources");
  page.command(`orchestr8 source list ${page.namespace ? `-n ${quote(page.namespace)}` : "-A"}`);
  const list = h("div", { class: "stack" });
  let cards = new Map(); // keyed by content, so that an unchanged card is not re-rendered
  const refresh = async () => {
    const { items } = await api.get(address(page.namespace), { signal: page.signal });
    cards = new Map(
      items.map((each) => [JSON.stringify(each), cards.get(JSON.stringify(each)) ?? card(each, refresh)]),
    );
    const none = "No sources yet. A source keeps objects in sync with the manifests in a git repository.";
    fill(list, items.length ? [...cards.values()] : h("div", { class: "card" }, empty(none)));
  };
  page.actions(
    action("Add source", { need: permission("create", page.namespace), primary: true, run: () => add(page, refresh) }),
  );
  await page.every(2, refresh);
  return list;
}

function card(source, refresh) {
  const { namespace, name, spec, status: found, application } = source;
  const request = (send) => async () => {
    await send();
    await refresh();
  };
  const sync = action(application ? "Release now" : "Sync now", {
    need: permission("update", namespace),
    run: request(() => api.post(address(namespace, name, "sync"), {})),
    done: `${name} is syncing.`,
  });
  const remove = action("Remove", {
    need: permission("delete", namespace),
    danger: true,
    confirm: application
      ? `The cluster will stop releasing the commits of ${spec.url}. ${name} keeps running; its previews are deleted.`
      : `The cluster will stop syncing ${spec.url}. The objects that ${name} applied are kept.`,
    run: request(() => api.delete(address(namespace, name))),
    done: `${name} was removed.`,
  });
  const title = `${namespace}/${name}`;
  const noDrift = !application && found.commit && "none since this commit";
  const since = found.failingSince && [" for ", age(found.failingSince)];
  return h(
    "section",
    { class: "card source", "aria-label": title },
    h("div", { class: "row" }, h("h2", title), stateOf(source), h("div", { class: "row buttons" }, sync, remove)),
    found.error && [notice("bad", h("strong", "Failing", since, ": "), found.error), remedy(found.remedy)],
    application?.isPaused && notice("warn", "A rewind has paused this branch. Pushes are released again after a sync."),
    application?.isOverridden && notice("warn", "The Deployment no longer runs this commit, as after a rollback."),
    facts([
      ["Application", application && objectLink("Application", namespace, name)],
      ["Repository", h("span", { class: "mono" }, spec.url)],
      [
        application ? "Builds" : "Syncs",
        `${spec.path || "all directories"} of ${spec.tag || spec.branch || "the default branch"}, every ${duration(spec.everySeconds)}`,
      ],
      ["Values", spec.values?.join(", ")],
      ["Secret", spec.secret],
      ["SOPS keys", spec.decryptionSecret],
      ["Tag", found.tag],
      ["Commit", found.commit && [h("code", found.commit.slice(0, 7)), ` ${found.subject}`]],
      [
        application ? "Released" : "Applied",
        found.appliedAt ? [age(found.appliedAt), ` ago, with the permissions of ${source.owner}`] : "not yet",
      ],
      ["Drift", found.drift.length ? h("ul", found.drift.map(driftItem)) : noDrift],
      ["To be deleted", found.pendingDeletions?.length > 0 && h("ul", found.pendingDeletions.map(pendingItem))],
      ["Skipped", found.skipped?.length > 0 && skippedList(title, found.skipped)],
      ["Objects", found.objects.length > 0 && objectList(title, found.objects)],
    ]),
    releaseList(source),
    previewList(source),
  );
}

function stateOf({ requested, status: found, application }) {
  if (application?.releases.some(({ phase }) => phase === "Running")) return status("busy", "Releasing");
  if (requested > found.answered) return status("busy", "Syncing");
  if (found.error) return status("bad", "Failed");
  if (application?.isPaused) return status("warn", "Paused");
  if (application?.isOverridden) return status("warn", "Overridden");
  return found.commit ? status("ok", "Ready") : status("idle", "Pending");
}

function remedy(text) {
  return /^(orchestr8|git|apt|dnf|journalctl) /.test(text) ? command(text) : h("p", `Next: ${text}`);
}

function driftItem(each) {
  return h("li", link(each), `: ${each.change}; reverted `, age(each.at), " ago");
}

function pendingItem(each) {
  return h("li", link(each), `: once ${each.usedBy} no longer uses it`);
}

function objectList(title, objects) {
  const items = objects.slice(0, OBJECTS_SHOWN).map((each) => h("li", link(each)));
  const more = objects.length > OBJECTS_SHOWN && h("li", `and ${objects.length - OBJECTS_SHOWN} more`);
  const summary = h("summary", `${objects.length} in total`);
  return h("details", { "data-key": `${title} objects` }, summary, h("ul", items, more));
}

function skippedList(title, skipped) {
  const items = skipped.map((each) => h("li", each.reason));
  return h("details", { "data-key": `${title} skipped` }, h("summary", `${skipped.length} skipped`), h("ul", items));
}

function link({ kind, namespace, name }) {
  return kindOf(kind) ? objectLink(kind, namespace, name, `${kind} ${name}`) : `${kind} ${name}`;
}

async function add(page, refresh) {
  const input = (attributes) => h("input", { type: "text", spellcheck: false, autocapitalize: "off", ...attributes });
  const [url, name] = [input({ required: true }), input({ required: true })];
  const [branch, path, secret] = [input(), input(), input()];
  const every = h("input", { type: "number", min: 10, value: 60, required: true });
  const namespace = h(
    "select",
    { value: page.namespace || "default" },
    page.namespaces.map((each) => h("option", each)),
  );
  const body = [
    field("Repository", url, "https://HOST/PATH, or USER@HOST:PATH for ssh"),
    h("div", { class: "row" }, field("Name", name), field("Namespace", namespace)),
    field("Branch", branch, "A branch or tag. Leave empty for the default branch"),
    field("Path", path, "A directory, kustomization, chart or file. Leave empty for the whole repository"),
    field("Secret", secret, "For a private repository: username and password, or ssh-privatekey and known_hosts"),
    field("Sync interval (seconds)", every),
    notice("busy", "Manifests are applied with your permissions. Objects removed from the repository are deleted."),
  ];
  let added;
  const run = async () => {
    const texts = Object.entries({ url, branch, path, secret }).map(([key, each]) => [key, each.value.trim()]);
    added = await api.put(address(namespace.value, name.value.trim()), {
      ...Object.fromEntries(texts),
      everySeconds: every.valueAsNumber,
    });
  };
  if (!(await dialog({ title: "Add source", body, submit: "Add", run }))) return;
  await refresh();
  await dialog({ title: `${added.name} was added`, body: webhookView(added) });
}

function permission(verb, namespace) {
  return { verb, kind: "configmap", namespace };
}

function address(...parts) {
  return [SOURCES, ...parts.filter(Boolean).map(encodeURIComponent)].join("/");
}
