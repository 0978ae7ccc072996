// The Logs tab of an application: the output of its pods, or the requests that the proxies have passed to them.

import { empty, field, fill, h } from "../../lib/ui.js";
import { select } from "../inputs.js";
import { logView } from "../log_view.js";
import { requestLog } from "../request_log.js";
import { referenceOf } from "./live.js";

const PROJECT = "compose.orchestr8.io/project";
const VIEWS = { "": "Output", requests: "Requests" };

/** @param {Page} page */
export function logsTab(app, page) {
  const { namespace, name } = app.metadata;
  const references = () => [...new Set([...app.workloads, ...app.databases].map(referenceOf))];
  const hasSite = () => app.status.urls?.length > 0;
  let reading = new AbortController();
  const draw = () => {
    if (!references().length) return empty("There are no workloads yet. For the log of a build, see Releases.");
    const project = app.workloads[0]?.metadata.labels?.[PROJECT];
    const own = project ? { selector: `${PROJECT}=${project}` } : { workload: references()[0] };
    const options = references().map((each) => [each, each]);
    const [choice, box] = [select(project ? [["", "All services"], ...options] : options), h("div")];
    const podsField = field("Pods of", choice);
    const buttons = Object.entries(VIEWS).map(([value, label]) => {
      const onclick = () => {
        page.setQuery({ show: value, status: "" });
        show();
      };
      return h("button", { type: "button", value, onclick }, label);
    });
    const requests = (signal) =>
      hasSite()
        ? requestLog({ namespace, ...own, signal, status: page.query.get("status") })
        : empty(`${name} has no domain, so the proxies pass it no requests.`);
    const output = (signal) => logView({ namespace, ...(choice.value ? { workload: choice.value } : own), signal });
    const show = () => {
      reading.abort();
      reading = new AbortController();
      const showsRequests = page.query.get("show") === "requests";
      for (const each of buttons) each.ariaPressed = String(Boolean(each.value) === showsRequests);
      podsField.hidden = showsRequests || choice.length === 1;
      fill(box, (showsRequests ? requests : output)(AbortSignal.any([page.signal, reading.signal])));
    };
    choice.onchange = show;
    show();
    const views = h("div", { class: "ranges", role: "group", "aria-label": "Log" }, buttons);
    return [h("div", { class: "log-filters choice" }, views, podsField), box];
  };
  return app.view(() => [references(), hasSite()], draw);
}
