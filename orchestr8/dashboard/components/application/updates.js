// Lists the new images that an application has not released yet, with what each one waits for.

import { age, api, h, notice } from "../../lib/ui.js";
import { imageTag, muted } from "../object_parts.js";
import { TIME } from "../volume_actions.js";

const REFRESH_SECONDS = 10; // a wait can end without a change of the Application

/** The text is also that of `orchestr8 why`, which writes times in UTC and names commands. */
const forBrowser = (text) =>
  text
    .replace(/(\d{4}-\d\d-\d\d) (\d\d:\d\d) UTC/g, (_, day, time) => TIME.format(new Date(`${day}T${time}Z`)))
    .replace(/ \(`[^`]*` ends it\)/, "");

/** @param {Page} page */
export function waitingUpdates(app, page) {
  const { namespace, name } = app.metadata;
  const address = `/orchestr8/v1/why/${encodeURIComponent(namespace)}/applications/${encodeURIComponent(name)}`;
  const images = () => (app.status.update ? (app.status.images ?? []).filter(({ waiting }) => waiting) : []);
  let states = {};
  let readFor = "";
  async function refresh() {
    // Without an answer, the notice still says that the update waits.
    const answer = app.status.update ? await api.get(address, { signal: page.signal }).catch(() => ({})) : {};
    states = answer.updates ?? {};
    app.draw();
  }
  /** @param {ApiObject} image */
  const item = ({ name: image, since }) => {
    const found = since && muted([" It was found ", age(since), " ago."]);
    return notice(
      "busy",
      h("strong", "An update"),
      " of ",
      imageTag(image),
      ` ${forBrowser(states[image] ?? "is waiting")}.`,
      found,
    );
  };
  page.every(REFRESH_SECONDS, () => readFor && refresh());
  app.watch(() => {
    const wanted = app.status.update ?? "";
    if (wanted === readFor) return;
    readFor = wanted;
    refresh();
  });
  return app.view(
    () => [images(), states],
    () => images().map(item),
  );
}
