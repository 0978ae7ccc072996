// The list of pages. Each is a module in pages/. `key` is its shortcut after `g`, and `icon` is a path on a grid of 16
// by 16. Pages without a group are not shown in the menu, and the group MORE is collapsed.

import { may, missingPermission } from "../lib/permissions.js";
import { session } from "./session.js";

export const MORE = "More";

const page = (name, title, key = "", group = "", icon = "") => ({ name, title, key, group, icon });
const circle = (x, y, radius) => `M${x} ${y - radius}a${radius} ${radius} 0 1 0 .01 0z`;

export const PAGES = [
  page("apps", "Applications", "h", "Applications", "M2 2.5h12v11H2zM2 6h12M4.5 4.25h.1"),
  page("problems", "Problems", "p", "Applications", "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1"),
  page("deploy", "Deploy", "d", "Applications", "M8 10.5V2M4.5 5.5L8 2l3.5 3.5M2 10v4h12v-4"),
  page("workloads", "Workloads", "w", "Applications", "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z"),
  page("databases", "Databases", "q", "Applications", "M2 3h12v10H2zM2 6.5h12M6 6.5V13"),
  page("logs", "Logs", "l", "Applications", "M2 3h12M2 6.3h8M2 9.7h12M2 13h6"),
  page("network", "Network", "e", "Applications", `${circle(8, 8, 6)}M2 8h12M8 2c-4 4-4 8 0 12c4-4 4-8 0-12`),
  page("storage", "Storage", "s", "Applications", "M3 4a5 2 0 0 0 10 0a5 2 0 0 0-10 0v8a5 2 0 0 0 10 0V4"),
  page("nodes", "Nodes", "n", "Cluster", "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1"),
  page("masters", "Masters", "m", "Cluster", "M3 13L2 4l3.5 3L8 2.5L10.5 7L14 4l-1 9z"),
  page("access", "Users and access", "x", "Cluster", `${circle(8, 5, 2.8)}M2.5 14a5.5 4 0 0 1 11 0`),
  page("settings", "Settings", "c", "Cluster", `M2 5h7M13 5h1M2 11h1M7 11h7${circle(11, 5, 2)}${circle(5, 11, 2)}`),
  page("pod", "Pods", "o", MORE, "M8 1.5l6 3v7l-6 3l-6-3v-7zM2 4.5l6 3l6-3M8 7.5v7"),
  page("images", "Images", "r", MORE, "M8 2l6 3l-6 3l-6-3zM2 8l6 3l6-3M2 11l6 3l6-3"),
  page("objects", "Objects", "b", MORE, "M3 2h6.5L13 5.5V14H3zM9 2v4h4"),
  page("timeline", "Timeline", "t", MORE, `${circle(8, 8, 6)}M8 4.5V8l2.5 1.5`),
  page("whatif", "What if", "i", MORE, "M6 2h4M6.5 2v4.5L2.5 14h11l-4-7.5V2M4.5 10.5h7"),
  page("sources", "Sources", "u", MORE, `M4 2v8M12 6c0 4-3 6-6 6${circle(4, 12, 2)}${circle(12, 4, 2)}`),
  page("audit", "Audit", "a", MORE, `${circle(7, 7, 4.5)}M10.5 10.5L14 14`),
  page("notifications", "Notifications", "f", MORE, "M2.5 11.5L4 9V6a4 4 0 0 1 8 0v3l1.5 2.5zM6.5 14h3"),
  page("add-node", "Add node", "j"),
  page("history", "History"),
  page("edit", "Edit"),
];

const list = (kind) => ({ verb: "list", kind });

/** The permission without which a page could only refuse. The other pages are for everybody who has a role. */
const NEEDS = {
  deploy: { verb: "create", kind: "Deployment" },
  workloads: list("Deployment"),
  databases: list("Deployment"),
  logs: { verb: "get", kind: "Pod", subresource: "log" },
  network: list("Service"),
  storage: list("PersistentVolumeClaim"),
  nodes: list("Node"),
  masters: { verb: "get", path: "/orchestr8/v1/status" },
  access: list("RoleBinding"),
  settings: list("ClusterSettings"),
  pod: list("Pod"),
  images: list("Pod"),
  whatif: list("Pod"),
  sources: list("ConfigMap"),
  audit: { verb: "list", group: "orchestr8.io", resource: "auditentries" },
  notifications: list("Secret"),
  "add-node": { verb: "create", kind: "Secret", namespace: "kube-system" },
};

/** Resolves to why the user cannot use a page in a namespace, or to "". */
export function pageRefusal(name, namespace) {
  return missingPermission(
    NEEDS[name] && { namespace: name === "deploy" ? namespace || "default" : namespace, ...NEEDS[name] },
  );
}

export async function hasRole() {
  return (
    session.everywhere ||
    session.namespaces.length > 0 ||
    (await Promise.all(Object.values(NEEDS).map(may))).includes(true)
  );
}

/** Resolves to the pages that the user can use in a namespace. */
export async function usablePages(namespace) {
  if (!(await hasRole())) return [];
  const refusals = await Promise.all(PAGES.map(({ name }) => pageRefusal(name, namespace)));
  return PAGES.filter((_, index) => !refusals[index]);
}
