// Lists the pods. With namespace and name in the address, shows that one.
import { path } from "../lib/ui.js";
import { podTable, scopeOption } from "../components/object_parts.js";

export default async function (page) {
  if (page.parts.length) return (await import("../components/pod_detail.js")).default(page);
  page.title("Pods");
  page.command(`orchestr8 get pods ${scopeOption(page.namespace)}`);
  const list = podTable(page.namespace);
  await page.live(path("Pod", page.namespace), (pods) => list.show(pods));
  return list;
}
