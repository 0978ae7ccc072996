// The Nodes page: all nodes with their usage and pods, or nodes/NAME with its graphs, conditions and actions.

import { confirmDrain, Drain, maintenanceView, podsOn, setSchedulable } from "../components/node_drain.js";
import { nodeRestore } from "../components/node_restore.js";
import { editButton, podTable, problemsOf } from "../components/object_parts.js";
import { podGrid } from "../components/pod_grid.js";
import { quantity } from "../components/quantity.js";
import { timeline } from "../components/timeline.js";
import { cores, nodeUsage, SERIES, sparkline } from "../components/usage_graph.js";
import {
  action,
  age,
  api,
  bytes,
  empty,
  facts,
  failure,
  fill,
  go,
  h,
  href,
  meter,
  notice,
  objectLink,
  path,
  quote,
  section,
  status,
  table,
} from "../lib/ui.js";

const RESOURCES = { cpuCores: "cpu", memoryBytes: "memory", diskBytes: "ephemeral-storage" };
const TROUBLE = /Pressure$|Unavailable$|^RebootRequired$/; // conditions that should be false
const ROLES_SECONDS = 15;

/** @param {Page} page */
export default function (page) {
  return page.parts[0] ? oneNode(page, page.parts[0]) : allNodes(page);
}

async function allNodes(page) {
  page.command("orchestr8 top nodes --history");
  page.actions(
    action("Add node", {
      need: { verb: "create", kind: "Secret", namespace: "kube-system" },
      primary: true,
      run: () => go(href("add-node")),
    }),
  );
  let nodes = [];
  let pods = null;
  let roles = new Map();
  let days = new Map();
  /** @type {Map<string, ApiObject> | null} */
  let latest = null;
  const columns = [
    { title: "Name", cell: ({ node }) => objectLink("node", "", node.metadata.name) },
    { title: "State", cell: ({ node }) => h("div", { class: "row" }, statesOf(node)) },
    { title: "Roles", cell: (row) => row.roles },
    ...Object.keys(RESOURCES).map((name) => ({
      title: SERIES[name].title,
      cell: (row) => usageCell(row, name),
      sort: (row) => shareOf(row, name) ?? -1,
    })),
    { title: "Version", cell: ({ node }) => node.status?.nodeInfo?.kubeletVersion ?? "unknown" },
  ];
  const list = table({
    label: "Nodes",
    columns,
    key: ({ node }) => node.metadata.uid,
    empty: "No node has joined yet.",
  });
  const grid = h("div", { class: "stack" }, empty("Loading…"));
  const maintenance = h("div");
  const drawList = () =>
    list.show(
      nodes.map((node) => ({
        node,
        roles: roles.get(node.metadata.name),
        day: days.get(node.metadata.name),
        now: latest?.get(node.metadata.name),
        isLoading: !latest,
      })),
    );
  const drawGrid = () => {
    const names = (some) => some.map(({ metadata }) => metadata.name);
    if (pods) fill(grid, podGrid(names(nodes), pods, new Set(names(nodes.filter(isSilent)))));
  };
  const onNodes = (items) => {
    nodes = items;
    drawList();
    drawGrid();
  };
  await page.live(path("node"), onNodes);

  // The page does not wait for these: an unresponsive node takes seconds to time out, and there may be thousands of
  // pods.
  const read = async (query) => {
    const { items } = await api
      .get(`/orchestr8/v1/usage/nodes?${query}`, { signal: page.signal })
      .catch(() => ({ items: [] }));
    return new Map(items.map((item) => [item.name, item]));
  };
  await followRoles(page, "", (found) => {
    roles = found;
    drawList();
  });
  page.every(15, async () => fill(maintenance, await maintenanceView(page.signal)));
  page.every(300, async () => {
    days = await read("step=30");
    drawList();
  });
  page.every(15, async () => {
    latest = await read("minutes=2");
    drawList();
  });
  const onPods = (items, error) => {
    if (error) {
      fill(grid, notice("idle", error.message));
    } else {
      pods = items;
      drawGrid();
    }
  };
  page.live(path("pod", page.namespace), onPods, { optional: true });
  const title = page.namespace ? `Pods in ${page.namespace} by node` : "Pods by node";
  return [list, section(title, grid), maintenance];
}

function capacityOf(node, name) {
  return quantity(node.status?.capacity?.[RESOURCES[name]]);
}

function shareOf({ node, now }, name) {
  const used = now?.[name]?.findLast((value) => value !== null);
  const capacity = capacityOf(node, name);
  return used === undefined || !capacity || isSilent(node) ? null : used / capacity;
}

function usageCell(row, name) {
  const share = shareOf(row, name);
  const { title, format } = SERIES[name];
  const capacity = capacityOf(row.node, name);
  const words =
    share === null
      ? h("span", { class: "muted", title: row.now?.unknown }, row.isLoading ? "Loading…" : "unknown")
      : [h("b", `${Math.round(100 * share)} %`), h("small", { class: "muted" }, ` of ${format(capacity)}`)];
  return h(
    "div",
    { class: "use" },
    h("span", words),
    sparkline(row.day?.[name] ?? [], capacity, `${title} over the last 24 hours`),
  );
}

async function oneNode(page, name) {
  page.title(name, h("a", { href: href("nodes") }, "Nodes"));
  page.command(`orchestr8 describe node ${quote(name)}`);
  /** @type {ApiObject | null} */
  let node = null;
  let pods = [];
  /** @type {Drain | null} */
  let drain = null;
  let roles = "";
  const head = h("div", { class: "stack" });
  const about = h("div");
  const requested = h("div");
  const draining = h("div");
  const conditions = table({
    label: "Conditions",
    filter: false,
    key: (each) => each.type,
    columns: CONDITIONS,
    empty: "The node has not reported any conditions.",
  });
  const podList = podTable("", { singleNode: true });

  const change = { verb: "patch", kind: "node", name };
  const cordon = action("Cordon", {
    need: change,
    run: () => setSchedulable(name, false),
    done: `${name} is cordoned.`,
  });
  const uncordon = action("Uncordon", {
    need: change,
    run: () => setSchedulable(name, true),
    done: `${name} is uncordoned.`,
  });
  const startDrain = async () => {
    const chosen = await confirmDrain(name);
    if (!chosen) return;
    drain = new Drain(chosen, page.signal);
    drain.start();
    fill(draining, drain.element);
  };
  const need = [change, { verb: "list", kind: "pod" }, { verb: "create", kind: "pod", subresource: "eviction" }];
  const drainButton = action("Drain", { need, danger: true, run: startDrain });
  const edit = editButton({ kind: "Node", metadata: { name } });
  const whatIf = h("a", { class: "button", href: href("whatif", { lose: name }) }, "What if it fails?");

  const drawPods = () => {
    podList.show(pods);
    if (node) fill(requested, requestsOf(node, pods));
  };
  const onNode = (items) => {
    const found = items[0] ?? null;
    if (drain && !drain.parameters.reboot && node?.spec?.unschedulable && !found?.spec?.unschedulable) fill(draining);
    node = found;
    page.actions(node && [whatIf, node.spec?.unschedulable ? uncordon : cordon, edit, drainButton]);
    const silence =
      node && isSilent(node) && notice("warn", "This node is not responding. The page shows its last reported state.");
    fill(head, node ? [h("div", { class: "row" }, statesOf(node)), silence] : notice("idle", "Node not found."));
    fill(about, node && factsOf(node, roles));
    conditions.show(node?.status?.conditions ?? []);
    drawPods();
  };
  const onPods = (items) => {
    pods = items;
    drawPods();
  };
  const selector = new URLSearchParams({ fieldSelector: `metadata.name=${name}` });
  await page.live(`${path("node")}?${selector}`, onNode);
  // A drain affects the pods of all namespaces. Users who may not list them all see only the selected namespace.
  const namespace = await page.live(podsOn(name), onPods).then(
    () => "",
    (error) =>
      error.status === 403 && page.namespace
        ? page.live(podsOn(name, page.namespace), onPods).then(() => page.namespace)
        : Promise.reject(error),
  );
  const podSection = section(namespace ? `Pods in ${namespace}` : "Pods", podList);
  const restore = await nodeRestore(page, name);
  if (!node) return [head, restore, pods.length > 0 && podSection];
  const running = await Drain.find(name, page.signal);
  drain ??= running;
  fill(draining, drain?.element);
  await followRoles(page, selector, (found) => {
    roles = found.get(name);
    fill(about, node && factsOf(node, roles));
  });
  const capacities = Object.fromEntries(Object.keys(RESOURCES).map((each) => [each, capacityOf(node, each)]));
  return [
    head,
    restore,
    await problemsOf(page, (subject) => subject.kind === "node" && subject.name === name),
    draining,
    section("Usage", nodeUsage({ name, capacities, signal: page.signal })),
    h("div", { class: "grid" }, section("Host", about), !namespace && section("Requested by its pods", requested)),
    podSection,
    section("Conditions", conditions),
    section("Timeline", await timeline({ resource: "node", name }, page).catch(failure)),
  ];
}

const CONDITIONS = [
  { title: "Condition", cell: (each) => each.type },
  {
    title: "Status",
    cell: (each) => status(toneOfCondition(each), { True: "yes", False: "no" }[each.status] ?? "unknown"),
  },
  { title: "Age", cell: (each) => age(each.lastTransitionTime), sort: (each) => each.lastTransitionTime },
  { title: "Message", class: "wide", cell: (each) => each.message ?? each.reason },
];

function toneOfCondition({ type, status: holds }) {
  if (holds !== "True" && holds !== "False") return "unknown";
  if (type === "Ready") return holds === "True" ? "ok" : "bad";
  if (TROUBLE.test(type)) return holds === "True" ? "warn" : "ok";
  return holds === "True" ? "ok" : type === "TrafficEncrypted" ? "idle" : "warn";
}

function readiness(node) {
  return node.status?.conditions?.find((each) => each.type === "Ready")?.status ?? "Unknown";
}

function isSilent(node) {
  return readiness(node) === "Unknown";
}

function statesOf(node) {
  const ready = { True: ["ok", "Ready"], False: ["bad", "Not ready"] }[readiness(node)] ?? ["unknown", "Unknown"];
  const troubles = (node.status?.conditions ?? []).filter((each) => TROUBLE.test(each.type) && each.status === "True");
  return [
    status(...ready),
    node.spec?.unschedulable && status("idle", "Cordoned"),
    troubles.map(({ type }) => status("warn", type)),
  ];
}

/** Calls `draw` with the roles by node name. It polls, because promoting a node does not change its Node object. */
function followRoles(page, selector, draw) {
  return page.every(ROLES_SECONDS, async () => {
    const { columnDefinitions, rows } = await api.getTable(`${path("node")}?${selector}`, page.signal);
    const column = columnDefinitions.findIndex(({ name }) => name === "Roles");
    draw(new Map((rows ?? []).map(({ cells }) => [cells[0], cells[column].replaceAll(",", ", ")])));
  });
}

/**
 * @param {ApiObject} node
 * @param {string} roles
 */
function factsOf({ metadata, spec = {}, status: { nodeInfo = {}, addresses = [] } = {} }, roles) {
  const badges = (texts) => texts.length > 0 && texts.map((text) => [h("span", { class: "badge" }, text), " "]);
  return facts([
    ["Roles", roles],
    ["Version", nodeInfo.kubeletVersion ?? "unknown"],
    [
      "Addresses",
      addresses
        .filter(({ type }) => type !== "Hostname")
        .map(({ address }) => address)
        .join(", "),
    ],
    ["Pod CIDRs", spec.podCIDRs?.join(", ") ?? spec.podCIDR],
    ["System", [nodeInfo.osImage, nodeInfo.kernelVersion, nodeInfo.architecture].filter(Boolean).join(", ")],
    ["Runtime", nodeInfo.containerRuntimeVersion],
    ["Joined", [age(metadata.creationTimestamp), " ago"]],
    [
      "Taints",
      badges((spec.taints ?? []).map(({ key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`)),
    ],
    ["Labels", badges(Object.entries(metadata.labels ?? {}).map(([key, value]) => `${key}=${value}`))],
  ]);
}

function requestsOf(node, pods) {
  const running = pods.filter((pod) => !["Succeeded", "Failed"].includes(pod.status?.phase));
  const requested = (resource) =>
    sum(
      running.flatMap((pod) => pod.spec.containers),
      (each) => quantity(each.resources?.requests?.[resource]),
    );
  const share = (amount, resource, format) => {
    const allocatable = quantity(node.status?.allocatable?.[resource]);
    return allocatable ? meter(amount / allocatable, `${format(amount)} of ${format(allocatable)}`) : "unknown";
  };
  return facts([
    ["CPU", share(requested("cpu"), "cpu", cores)],
    ["Memory", share(requested("memory"), "memory", bytes)],
    ["Pods", share(running.length, "pods", String)],
  ]);
}

function sum(items, amountOf) {
  return items.reduce((total, each) => total + (amountOf(each) ?? 0), 0);
}
