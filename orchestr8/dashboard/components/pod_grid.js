// Draws each node's pods as cells. All cells of one state share an SVG path, so 5,000 pods need few elements.

import { empty, go, h, objectHref, objectLink, svg } from "../lib/ui.js";
import { podState } from "./workload_state.js";

const STEP = 16;
const COLUMNS = 14;
// Each state has its own shape as well as its own colour.
const STATES = {
  failing: ["bad", (x, y) => `M${x} ${y}l12 12m0 -12l-12 12`],
  waiting: ["busy", (x, y) => `M${x} ${y + 6}a6 6 0 1 0 12 0a6 6 0 1 0 -12 0`],
  unknown: ["unknown", (x, y) => `M${x + 6} ${y}l6 6l-6 6l-6 -6z`],
  ready: ["ok", (x, y) => `M${x + 1} ${y + 1}h10v10h-10z`],
  finished: ["idle", (x, y) => `M${x + 1} ${y + 6}h10`],
};
const STATE_BY_TONE = {
  ok: "ready",
  warn: "waiting",
  busy: "waiting",
  bad: "failing",
  idle: "finished",
  unknown: "unknown",
};

/** Returns a key of STATES. The last pod status from an unresponsive node may be out of date. */
function stateOf(pod, isNodeSilent) {
  if (!pod.spec.nodeName) return "waiting";
  return isNodeSilent && !["Succeeded", "Failed"].includes(pod.status?.phase)
    ? "unknown"
    : STATE_BY_TONE[podState(pod).tone];
}

/** Returns the grid. `silent` is the set of names of unresponsive nodes. */
export function podGrid(nodeNames, pods, silent) {
  const byNode = new Map(nodeNames.map((name) => [name, []]));
  for (const pod of pods) {
    const name = pod.spec.nodeName ?? "";
    if (!byNode.has(name)) byNode.set(name, []);
    byNode.get(name).push(pod);
  }
  if (!byNode.size) return empty("No pods.");
  const legend = Object.keys(STATES).map((state) =>
    h("span", svg("svg", { width: STEP, height: STEP }, cells(state, [0])), state),
  );
  const inOrder = [...byNode].sort(
    ([one], [other]) => Number(!one) - Number(!other) || one.localeCompare(other, "en", { numeric: true }),
  );
  const tiles = inOrder.map(([name, own]) => tile(name, own, silent.has(name)));
  return [
    h("ul", { class: "pod-grid" }, tiles),
    h("div", { class: "row legend muted", "aria-hidden": "true" }, legend),
  ];
}

function tile(node, pods, isSilent) {
  const states = pods.map((pod) => stateOf(pod, isSilent));
  const places = Object.keys(STATES)
    .map((state) => [state, [...states.keys()].filter((index) => states[index] === state)])
    .filter(([, indexes]) => indexes.length);
  const indexAt = ({ offsetX, offsetY }) => Math.floor(offsetY / STEP) * COLUMNS + Math.floor(offsetX / STEP);
  const onpointermove = (event) => {
    const pod = pods[indexAt(event)];
    picture.title = pod ? `${pod.metadata.namespace}/${pod.metadata.name}: ${states[indexAt(event)]}` : "";
    picture.style.cursor = pod ? "pointer" : "";
  };
  const onclick = (event) => {
    const metadata = pods[indexAt(event)]?.metadata;
    if (metadata) go(objectHref("pod", metadata.namespace, metadata.name));
  };
  const size = { width: COLUMNS * STEP, height: STEP * Math.max(1, Math.ceil(pods.length / COLUMNS)) };
  const drawing = svg(
    "svg",
    size,
    places.map(([state, indexes]) => cells(state, indexes)),
  );
  const picture = h("div", { class: "cells", "aria-hidden": "true", onpointermove, onclick }, drawing);
  const counts = places.map(([state, indexes]) => `${indexes.length} ${state}`).join(", ") || "no pods";
  return h(
    "li",
    h("strong", node ? objectLink("node", "", node) : "Unscheduled"),
    picture,
    h("span", { class: "muted" }, counts),
  );
}

function cells(state, indexes) {
  const [tone, shape] = STATES[state];
  return svg("path", {
    class: `cell ${tone}`,
    d: indexes.map((index) => shape(2 + STEP * (index % COLUMNS), 2 + STEP * Math.floor(index / COLUMNS))).join(""),
  });
}
