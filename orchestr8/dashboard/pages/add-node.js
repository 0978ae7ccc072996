// The Add node page: creates a join token, shows the join command, and lists the nodes that arrive.

import { select } from "../components/inputs.js";
import { textColumn } from "../components/object_parts.js";
import { conditionOf } from "../components/workload_state.js";
import {
  action,
  api,
  command,
  field,
  fill,
  h,
  notice,
  now,
  objectLink,
  path,
  quote,
  section,
  status,
  table,
} from "../lib/ui.js";

const SECRETS = { kind: "Secret", namespace: "kube-system" };
const TOKENS = `${path("Secret", SECRETS.namespace)}?${new URLSearchParams({ fieldSelector: "type=bootstrap.kubernetes.io/token" })}`;
const RECENT_MS = 3_600_000;
const MASTER_WARNING =
  "A master's token gives full control of the cluster. Add masters one at a time, up to three or five: two masters tolerate no failure.";

const tokenField = (secret, name) => atob(secret.data?.[name] ?? "");

/** @param {Page} page */
export default async function (page) {
  page.command("orchestr8 token list");
  const role = select([
    ["worker", "Worker: runs pods"],
    ["master", "Master: also stores the cluster's state"],
  ]);
  const instructions = h("div", { class: "stack", "aria-live": "polite" });
  const [nodes, tokens] = [nodeTable(), tokenTable()];
  let shownId = "";
  let unusedIds = [];
  role.onchange = () => {
    shownId = "";
    fill(instructions, role.value === "master" && notice("warn", MASTER_WARNING));
  };
  const run = async () => {
    const chosen = role.value;
    const token = await api.post(`/orchestr8/v1/join-token/${chosen}`);
    shownId = token.id;
    fill(instructions, joinInstructions(token, chosen));
  };
  const drawTokens = (secrets) => {
    const wasUnused = unusedIds.includes(shownId);
    unusedIds = secrets.map((secret) => tokenField(secret, "token-id"));
    if (wasUnused && !unusedIds.includes(shownId)) {
      fill(instructions, notice("idle", "The token has been used or deleted. Create a new one for the next host."));
    }
    tokens.show(secrets);
  };
  const createdAt = (node) => Date.parse(node.metadata.creationTimestamp);
  const drawNodes = (items) =>
    nodes.show(items.filter((node) => now() - createdAt(node) < RECENT_MS).sort((a, b) => createdAt(b) - createdAt(a)));
  await Promise.all([page.live(TOKENS, drawTokens), page.live(path("Node"), drawNodes)]);
  const create = action("Create join command", { primary: true, run });
  return [
    section("Join a host", h("div", { class: "toolbar bottom" }, field("Role", role), create), instructions),
    h("div", { class: "columns" }, section("Joined in the last hour", nodes), section("Unused tokens", tokens)),
  ];
}

function joinInstructions({ token, address, expires, isRelease }, role) {
  // A cluster from `orchestr8 up` knows its master only by a loopback address.
  const loopback = /^(127\.[\d.]+|\[::1\]|localhost)(?=:)/;
  const master = address.replace(loopback, location.hostname);
  const words = [isRelease ? "./orchestr8" : "orchestr8", "join", quote(master), token];
  if (role === "master") words.push("--master --worker");
  if (!isRelease) words.push("--start");
  return [
    role === "master" && notice("warn", MASTER_WARNING),
    loopback.test(master) && notice("warn", "Replace the loopback address with one that the new host can reach."),
    h(
      "ol",
      { class: "instructions" },
      h("li", isRelease ? "Copy the orchestr8 binary to the new host." : "Install orchestr8 on the new host."),
      h(
        "li",
        `Run this command there as root. It works once, until ${new Date(expires).toLocaleTimeString()}.`,
        command(words.join(" ")),
      ),
      h("li", "Wait for the node to appear below."),
    ),
  ];
}

function nodeTable() {
  const state = (node) => {
    const ready = conditionOf(node, "Ready");
    return ready?.status === "True" ? status("ok", "Ready") : status("busy", ready?.message || "Starting");
  };
  return table({
    label: "New nodes",
    filter: false,
    compact: true,
    empty: "No node has joined recently.",
    columns: [
      { title: "Name", cell: ({ metadata }) => objectLink("Node", "", metadata.name) },
      textColumn("Address", (node) => node.status?.addresses?.[0]?.address),
      { title: "State", cell: state, class: "state" },
    ],
  });
}

function tokenTable() {
  const revokeButton = (secret) =>
    action("Revoke", {
      need: { verb: "delete", ...SECRETS },
      confirm: `Hosts will no longer be able to join with the token ${tokenField(secret, "token-id")}.`,
      run: () => api.delete(path("Secret", SECRETS.namespace, secret.metadata.name)),
      danger: true,
    });
  return table({
    label: "Unused tokens",
    filter: false,
    empty: "There are no unused tokens.",
    columns: [
      textColumn("ID", (secret) => tokenField(secret, "token-id")),
      textColumn("Role", (secret) => tokenField(secret, "role")),
      textColumn("Uses left", (secret) => tokenField(secret, "uses")),
      textColumn("Expires", (secret) =>
        new Date(tokenField(secret, "expiration")).toLocaleString([], { dateStyle: "short", timeStyle: "short" }),
      ),
      { title: "", cell: revokeButton },
    ],
  });
}
