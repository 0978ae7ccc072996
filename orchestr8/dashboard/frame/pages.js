// The list of pages. Each is a module in pages/. `key` is its shortcut after `g`. Pages without a group are not shown
// in the navigation.

export const PAGES = [
  { name: "problems", title: "Problems", key: "p", group: "Applications" },
  { name: "deploy", title: "Deploy", key: "d", group: "Applications" },
  { name: "workloads", title: "Workloads", key: "w", group: "Applications" },
  { name: "pod", title: "Pods", key: "o", group: "Applications" },
  { name: "logs", title: "Logs", key: "l", group: "Applications" },
  { name: "network", title: "Network", key: "e", group: "Applications" },
  { name: "storage", title: "Storage", key: "s", group: "Applications" },
  { name: "images", title: "Images", key: "r", group: "Applications" },
  { name: "objects", title: "Objects", key: "b", group: "Applications" },
  { name: "timeline", title: "Timeline", key: "t", group: "Changes" },
  { name: "whatif", title: "What if", key: "i", group: "Changes" },
  { name: "sources", title: "Sources", key: "u", group: "Changes" },
  { name: "audit", title: "Audit", key: "a", group: "Changes" },
  { name: "nodes", title: "Nodes", key: "n", group: "Cluster" },
  { name: "add-node", title: "Add node", key: "j", group: "Cluster" },
  { name: "masters", title: "Masters", key: "m", group: "Cluster" },
  { name: "notifications", title: "Notifications", key: "f", group: "Cluster" },
  { name: "access", title: "Users and access", key: "x", group: "Cluster" },
  { name: "settings", title: "Settings", key: "c", group: "Cluster" },
  { name: "history", title: "History" },
  { name: "edit", title: "Edit" },
];
