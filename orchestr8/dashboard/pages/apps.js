// The start page: the worst problems and the applications. With a namespace and a name, it shows one application.

import { APPLICATION, atRiskOf, healthOf, urlLink } from "../components/application/summary.js";
import { diskBytes, diskUse, followVolumes } from "../components/disk_use.js";
import { imageTag, muted, nameColumns, scopeOption, stateColumn } from "../components/object_parts.js";
import { groupByCause, OUT_OF_CONTACT, problemList, problemsIn } from "../components/problem_list.js";
import { rollBackRemedy } from "../components/rollback_remedy.js";
import { failingFirst } from "../components/workload_state.js";
import { isOutOfContact, watchContact } from "../lib/connection.js";
import { action, command, fill, go, h, href, notice, path, status, table } from "../lib/ui.js";

const MAX_CARDS = 3; // more would push the applications off the screen

const workloadsLink = () => h("a", { href: href("workloads") }, "Workloads");

/** @param {Page} page */
export default async function (page) {
  if (page.parts.length) return (await import("../components/application/detail.js")).default(page);
  page.command(`orchestr8 get apps ${scopeOption(page.namespace)}`);
  const need = { verb: "create", kind: "Deployment", namespace: page.namespace || "default" };
  page.actions(action("Deploy", { need, run: () => go(href("deploy")), primary: true }));
  return Promise.all([worstProblems(page), checklist(page), applicationList(page)]);
}

/** The page does not wait for the list, which most visits do not show. */
function checklist(page) {
  const box = h("div");
  import("../components/checklist.js").then(({ showChecklist }) => showChecklist(page, box));
  return box;
}

async function worstProblems(page) {
  const box = h("section", { class: "stack", "aria-label": "Problems" });
  const cards = problemList([], rollBackRemedy);
  let groups = [];
  function draw() {
    const none = status("ok", page.namespace ? `No problems in ${page.namespace}` : "No problems");
    const all = h("a", { href: href("problems") }, `Show all problems (${groups.length - MAX_CARDS} more)`);
    cards.show(groups.slice(0, MAX_CARDS).flat());
    const lost = isOutOfContact() && h("p", status("bad", OUT_OF_CONTACT));
    fill(box, lost, groups.length ? cards : !lost && h("p", none), groups.length > MAX_CARDS && h("p", all));
  }
  await page.problems(({ problems }) => {
    groups = groupByCause(problemsIn(page.namespace, problems));
    draw();
  });
  watchContact(page.signal, draw);
  return box;
}

async function applicationList(page) {
  let applications = [];
  const show = () => list.show(applications.map((each) => ({ ...each, volumes: volumesOf(each) })));
  const volumesOf = followVolumes(page, page.namespace, show);
  const list = table({
    label: "Applications",
    columns: [
      ...nameColumns(page.namespace),
      { title: "URL", cell: urlCell },
      { title: "Version", cell: (each) => (each.status?.version ? imageTag(each.status.version) : muted("none")) },
      { ...stateColumn(healthOf), title: "Health" },
      { title: "Disk", cell: (each) => diskUse(each.volumes), sort: (each) => diskBytes(each.volumes ?? []) },
      { title: "At risk", cell: (each) => atRiskOf(each) || muted("no data") },
    ],
  });
  const box = h("div", { class: "stack" });
  const deletions = h("a", { href: href("timeline", { only: "deletions" }) }, "recent deletions");
  const deleted = h("p", { class: "muted" }, "A deleted application stays among the ", deletions, " for seven days.");
  const draw = (items, error) => {
    applications = failingFirst(items, healthOf);
    show();
    fill(box, error ? unavailable(error) : [items.length ? list : firstSteps(page.namespace), deleted]);
  };
  await page.live(path(APPLICATION, page.namespace), draw, { optional: true });
  return box;
}

function urlCell(application) {
  const [main, ...others] = application.status?.urls ?? [];
  return main ? [urlLink(main), others.length > 0 && muted(` and ${others.length} more`)] : muted("none");
}

function unavailable(error) {
  const reasons = {
    403: "You do not have permission to list applications.",
    404: "Applications are listed once the leader has defined their kind.",
  };
  return notice("idle", reasons[error.status] ?? error.message, " See ", workloadsLink(), " instead.");
}

function firstSteps(namespace) {
  const link = (text, source) => h("a", { class: "button", href: href("deploy", { source }) }, text);
  return h(
    "section",
    { class: "card all-well" },
    h("h2", namespace ? `No applications in ${namespace} yet` : "No applications yet"),
    h(
      "div",
      { class: "row" },
      link("Run an image", ""),
      link("Paste a Compose file", "compose"),
      link("Follow a git branch", "git"),
    ),
    h("p", "Or run this in a directory with a Dockerfile or a Compose file:"),
    command(`orchestr8 deploy . --host shop.example.org${namespace && ` ${scopeOption(namespace)}`}`),
    h("p", { class: "muted" }, "Objects from manifests and charts are under ", workloadsLink(), "."),
  );
}
