// Shows one pod: its state, scheduling explanation, logs, terminal, events, timeline and YAML.
import {
  action,
  age,
  api,
  command,
  empty,
  facts,
  failure,
  field,
  fill,
  h,
  href,
  notice,
  objectLink,
  path,
  quote,
  section,
  status,
  table,
  tabs,
} from "../lib/ui.js";
import {
  editButton,
  goneNotice,
  labelFacts,
  lines,
  listOrReason,
  muted,
  named,
  nodeLink,
  redrawPage,
  scopeOption,
  stateColumn,
  textColumn,
} from "./object_parts.js";
import { problemList } from "./problem_list.js";
import { timelineOf } from "./timeline.js";
import { controllerOf, exitReason, podState, restartsOf } from "./workload_state.js";

const WHY_SECONDS = 10; // other pods change the answer too

/** @param {Page} page */
export default async function (page) {
  const [namespace, name] = page.parts;
  if (!name) throw new Error("Invalid URL: expected pod/NAMESPACE/NAME.");
  const reference = { kind: "Pod", metadata: { namespace, name } };
  page.title(name, h("a", { href: href("pod", { namespace }) }, "Pods"), `Pod in ${namespace}`);
  page.command(`orchestr8 describe ${named(reference)}`);

  const gone = h("div");
  // Detaching the iframe would close its shell, so it stays below the tabs and is hidden with CSS.
  const screen = h("div", { class: "terminal-screen" });
  const listeners = [];
  let pod;
  let exists;
  await page.liveObject("Pod", namespace, name, (object) => {
    if (object && !pod && exists === false) return redrawPage();
    exists = Boolean(object);
    pod = object ?? pod;
    fill(gone, !exists && goneNotice("Pod", namespace, name));
    for (const listener of listeners) listener(pod, exists);
  });
  const view = {
    page,
    namespace,
    name,
    screen,
    pod: () => pod,
    follow(listener) {
      listeners.push(listener);
      return listener(pod, exists);
    },
  };
  const tab = (label, draw) => ({ label, draw: () => draw(view) });
  const timelineTab = () => timelineOf(page, reference);
  if (!pod) return [gone, tabs([tab("Logs", logsTab), tab("Timeline", timelineTab)], page)];
  page.actions(editButton(reference), deleteButton(pod));
  const all = [
    tab("Overview", overviewTab),
    tab("Logs", logsTab),
    tab("Terminal", terminalTab),
    tab("Why", whyTab),
    tab("Events", eventsTab),
    tab("Timeline", timelineTab),
    tab("YAML", yamlTab),
  ];
  return [gone, tabs(all, page), screen];
}

function deleteButton(pod) {
  const { namespace, name } = pod.metadata;
  const owner = controllerOf(pod);
  const consequence = owner ? `Its ${owner.kind} may create a replacement.` : "It will not be replaced.";
  return action("Delete", {
    need: { verb: "delete", kind: "Pod", namespace, name },
    danger: true,
    confirm: h(
      "div",
      { class: "stack" },
      h("p", `Pod ${name} will be deleted. ${consequence}`),
      command(`orchestr8 delete ${named(pod)}`),
    ),
    run: () => api.delete(path("Pod", namespace, name)),
    done: `Pod ${name} is being deleted.`,
  });
}

function containersOf({ spec, status = {} }) {
  const statuses = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"].flatMap(
    (each) => status[each] ?? [],
  );
  return ["containers", "initContainers", "ephemeralContainers"]
    .flatMap((each) => spec[each] ?? [])
    .map((container) => ({ ...container, status: statuses.find((each) => each.name === container.name) ?? {} }));
}

/** @param {ApiObject} container */
function containerState({ status: { state = {}, ready } }) {
  if (state.running) return ready ? { tone: "ok", word: "Running" } : { tone: "warn", word: "Not ready" };
  if (state.terminated) return { tone: state.terminated.exitCode ? "bad" : "idle", word: exitReason(state.terminated) };
  const word = state.waiting?.reason ?? "Waiting";
  return { tone: /Err|BackOff|Invalid/.test(word) ? "bad" : "busy", word };
}

function lastExit({ status: { state, lastState } }) {
  const ended = state?.terminated ?? lastState?.terminated;
  return ended
    ? [`exit code ${ended.exitCode}`, ended.finishedAt && [", ", age(ended.finishedAt), " ago"]]
    : muted("none");
}

const amounts = ({ resources: { requests = {}, limits = {} } = {} }) =>
  lines(
    Object.keys({ ...requests, ...limits }).map(
      (each) => `${each} ${requests[each] ?? "0"} to ${limits[each] ?? "unlimited"}`,
    ),
  );

/** Returns a link to the pod's top-level workload: the Deployment rather than its ReplicaSet. */
function ownerLink(pod) {
  const owner = controllerOf(pod);
  if (!owner) return muted("nothing");
  const suffix = `-${pod.metadata.labels?.["pod-template-hash"]}`;
  const [kind, name] =
    owner.kind === "ReplicaSet" && owner.name.endsWith(suffix)
      ? ["Deployment", owner.name.slice(0, -suffix.length)]
      : [owner.kind, owner.name];
  return objectLink(kind, pod.metadata.namespace, name, `${kind} ${name}`);
}

function podFacts(pod, exists) {
  const { tone, word } = exists ? podState(pod) : { tone: "idle", word: "Deleted" };
  const { nodeName, serviceAccountName } = pod.spec;
  return facts([
    ["State", status(tone, word)],
    ["Controlled by", ownerLink(pod)],
    ["Node", nodeLink(nodeName)],
    ["Addresses", lines((pod.status?.podIPs ?? []).map((each) => each.ip))],
    ["Service account", serviceAccountName ?? "default"],
    ["Age", age(pod.metadata.creationTimestamp)],
  ]);
}

const whyPath = ({ namespace, name }) =>
  `/orchestr8/v1/why/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;

/**
 * Returns an element and a function that fills it from an API path. Out-of-order responses are discarded.
 * @returns {[HTMLElement, () => Promise<void>]}
 */
function fetched(page, apiPath, draw) {
  const box = h("div", { class: "stack" });
  let newest = 0;
  async function refresh() {
    const turn = ++newest;
    const content = await api.get(apiPath, { signal: page.signal }).then(draw).catch(failure);
    if (turn === newest && !page.signal.aborted) fill(box, content);
  }
  return [box, refresh];
}

/** Updates a list of problems in place, so that it stays expanded, and returns it unless there is no problem. */
function showProblem(cards, problem) {
  cards.show(problem ? [problem] : []);
  return problem && cards;
}

async function overviewTab(view) {
  const { page, namespace, name } = view;
  const [summary, labels] = [h("div"), h("div")];
  const containers = table({
    label: "Containers",
    filter: false,
    key: (container) => container.name,
    columns: [
      textColumn("Name", (container) => container.name),
      stateColumn(containerState),
      { title: "Image", cell: (container) => h("span", { class: "mono" }, container.image) },
      textColumn("Restarts", (container) => String(container.status.restartCount ?? 0), { class: "number" }),
      { title: "Last exit", cell: lastExit },
      { title: "Resources", cell: amounts },
    ],
  });
  const cards = problemList([]);
  const [problem, findProblem] = fetched(page, whyPath(view), (why) => showProblem(cards, why.problem));
  let explained;
  const [{ podUsage }] = await Promise.all([
    import("./usage_graph.js"),
    view.follow((pod, exists) => {
      fill(summary, podFacts(pod, exists));
      fill(labels, labelFacts(pod));
      containers.show(exists ? containersOf(pod) : []);
      // The explanation runs the scheduler's filters for every node, so request it only when the pod's state changes.
      const scheduled = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
      const [before, state] = [explained, `${podState(pod).word} ${restartsOf(pod)} ${scheduled?.status}`];
      explained = state;
      if (!exists || podState(pod).tone === "ok") return fill(problem);
      return state !== before && findProblem();
    }),
  ]);
  return h(
    "div",
    { class: "stack" },
    problem,
    h("div", { class: "grid" }, section("Pod", summary), section("Labels and annotations", labels)),
    section("Containers", containers),
    section("Usage", podUsage({ namespace, name, signal: page.signal })),
  );
}

async function whyTab(view) {
  const cards = problemList([]);
  const [box, refresh] = fetched(view.page, whyPath(view), (why) => explanation(why, cards));
  await view.page.every(WHY_SECONDS, () => (box.isConnected || !box.hasChildNodes()) && refresh());
  return h("div", { class: "stack" }, box, command(`orchestr8 why ${quote(view.name)} ${scopeOption(view.namespace)}`));
}

function explanation({ problem, explanation: { state, headline, nodes = [], hints = [], preemption } }, cards) {
  const titles = [...new Set(nodes.flatMap((node) => node.cells.map((cell) => cell.column)))];
  const filterColumn = (title) => ({
    title,
    cell(node) {
      const cell = node.cells.find((each) => each.column === title);
      return (
        cell && status(cell.ok ? "ok" : "bad", [cell.ok ? "passes" : "fails", cell.detail].filter(Boolean).join(": "))
      );
    },
  });
  const score = (node) => Math.round(Object.values(node.scores ?? {}).reduce((sum, each) => sum + each, 0));
  const columns = [
    textColumn("Node", (node) => node.node),
    ...titles.map(filterColumn),
    textColumn("Score", (node) => (node.fits ? String(score(node)) : "does not fit"), { sort: score }),
  ];
  const list = table({ label: "Nodes and filters", columns, key: (node) => node.node, filter: false });
  list.show(nodes);
  return [
    problem?.reason !== "Unschedulable" && showProblem(cards, problem),
    section(
      "Placement",
      h("p", `${state}: ${headline}`),
      nodes.length > 0 && h("div", { class: "why" }, list),
      hints.length > 0 && [
        h("h3", "It would fit if"),
        h(
          "ul",
          hints.map((hint) => h("li", hint)),
        ),
      ],
      preemption && h("p", `Preemption: ${preemption}`),
    ),
  ];
}

async function logsTab({ page, namespace, name, pod }) {
  const { logView } = await import("./log_view.js");
  const containers = pod() && containersOf(pod()).map((container) => container.name);
  return logView({ namespace, pod: name, containers, signal: page.signal });
}

function terminalTab({ namespace, name, pod, screen }) {
  const shown = h("div");
  const showCommand = () =>
    fill(shown, command(`orchestr8 exec -it ${quote(name)} ${scopeOption(namespace)} -c ${quote(choice.value)} -- sh`));
  const choice = h(
    "select",
    { onchange: showCommand },
    containersOf(pod()).map((each) => h("option", each.name)),
  );
  const preferred = pod().metadata.annotations?.["kubectl.kubernetes.io/default-container"];
  if (containersOf(pod()).some((each) => each.name === preferred)) choice.value = preferred;
  showCommand();
  fill(screen, empty("No shell is open. Opening one is recorded in the audit log."));
  function run() {
    const container = containersOf(pod()).find((each) => each.name === choice.value);
    if (!container.status.state?.running)
      return fill(screen, notice("warn", `Container ${container.name} is not running.`));
    // xterm.js creates style elements, which only the terminal page's security policy allows.
    const src = `terminal.html?${new URLSearchParams({ namespace, pod: name, container: container.name })}`;
    screen.replaceChildren(h("iframe", { title: `Shell in ${container.name}`, src }));
  }
  const need = { verb: "create", kind: "Pod", subresource: "exec", namespace, name };
  const toolbar = h(
    "div",
    { class: "toolbar bottom" },
    field("Container", choice),
    action("Open shell", { need, run, primary: true }),
  );
  return h("div", { class: "stack terminal-choice" }, toolbar, shown);
}

function eventsTab({ page, namespace, name }) {
  const timeOf = (event) => event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;
  const list = table({
    label: "Events",
    empty: "There are no recent events. The timeline goes further back.",
    columns: [
      { title: "Reason", cell: (event) => status(event.type === "Warning" ? "warn" : "ok", event.reason ?? "") },
      textColumn("Message", (event) => event.message ?? "", { class: "wide" }),
      textColumn("Count", (event) => String(event.count ?? 1), { class: "number", sort: (event) => event.count ?? 1 }),
      {
        title: "Last seen",
        cell: (event) => age(timeOf(event)),
        text: () => "",
        sort: (event) => -Date.parse(timeOf(event)),
      },
    ],
  });
  const selector = encodeURIComponent(`involvedObject.kind=Pod,involvedObject.name=${name}`);
  const newestFirst = (events) => events.toSorted((a, b) => Date.parse(timeOf(b)) - Date.parse(timeOf(a)));
  return listOrReason(page, `${path("Event", namespace)}?fieldSelector=${selector}`, list, newestFirst);
}

async function yamlTab(view) {
  const query = new URLSearchParams({
    path: path("Pod", view.namespace, view.name),
    whole: "true",
    resourceVersion: "0",
  });
  const { yamlView } = await import("./yaml.js");
  const draw = ({ text }) => yamlView(text, "YAML");
  const [box, refresh] = fetched(view.page, `/orchestr8/v1/edit?${query}`, draw);
  await view.follow((_, exists) => exists && refresh());
  return box;
}
