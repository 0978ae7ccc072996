// The Pods page: lists the pods, or shows one pod if the URL has a namespace and name.

import { podTable, scopeOption } from "../components/object_parts.js";
import { failingFirst, podState } from "../components/workload_state.js";
import { path } from "../lib/ui.js";

/** @param {Page} page */
export default async function (page) {
  if (page.parts.length) return (await import("../components/pod_detail.js")).default(page);
  page.title("Pods");
  page.command(`orchestr8 get pods ${scopeOption(page.namespace)}`);
  const list = podTable(page.namespace);
  await page.live(path("Pod", page.namespace), (pods) => list.show(failingFirst(pods, podState)));
  return list;
}
