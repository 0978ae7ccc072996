// Shows the webhook and the releases of a followed branch.

import { action, age, api, dialog, h, status } from "../../lib/ui.js";
import { logButton, phaseTone } from "../operations.js";

/** The cluster keeps only a digest of the URL, so it can only replace it. */
export function webhookButton({ namespace, name }) {
  const address = `/orchestr8/v1/sources/${[namespace, name].map(encodeURIComponent).join("/")}/webhook`;
  const body = h("p", "A webhook starts the release as soon as you push. A new URL replaces any earlier one.");
  const run = async () => {
    let created;
    const create = async () => {
      created = await api.post(address, {});
    };
    if (await dialog({ title: `Webhook of ${name}`, body, submit: "Create URL", run: create }))
      await dialog({ title: `Webhook of ${name}`, body: webhookView(created) });
  };
  return action("Webhook", { need: { verb: "update", kind: "ConfigMap", namespace }, run });
}

export function webhookView({ webhook, publicUrl }) {
  const words = "To react to a push at once, add this URL as a webhook on your git server. It will not be shown again.";
  return webhook && [h("p", words), h("code", (publicUrl || location.origin) + webhook)];
}

/** Returns the releases of a source, newest first. */
export function releaseList({ namespace, application }) {
  const item = (release) => {
    const commit = release.commit.slice(0, 7);
    const log = logButton(namespace, release, commit);
    const when = h("span", { class: "muted" }, age(release.startedAt), " ago");
    const result = status(phaseTone(release.phase), release.phase);
    const subject = release.kept ? `new options only; kept ${release.kept.slice(0, 7)}` : release.subject;
    return h("li", h("div", { class: "row" }, result, h("code", commit), h("span", subject), when, log));
  };
  const releases = application?.releases ?? [];
  return releases.length > 0 && h("ul", { class: "steps", "aria-label": "Releases" }, releases.map(item));
}
