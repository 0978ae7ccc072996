// Lists an application's host names with their certificates, and adds and removes names through a release.

import { action, dialog, field, h, path, section, status, table } from "../../lib/ui.js";
import { certificatesOf } from "../certificates.js";
import { ApplicationChange, isApplication } from "../deploy/change.js";
import { editHostButton } from "../host_editor.js";
import { textInput } from "../inputs.js";
import { muted, textColumn } from "../object_parts.js";
import { urlLink } from "./summary.js";

const hostOf = (url) => url.split(/[/:]+/)[1];

/** @param {Page} page */
export async function domainsTab(app, page) {
  const { namespace } = app.metadata;
  /** @type {ApiObject[] | null} Null if the user may not list them. */
  let ingresses = null;
  const isReleased = () => app.workloads.slice(0, 1).some(isApplication);
  const certificateCell = ({ host }) => {
    if (!ingresses) return status("unknown", "unknown");
    const own = ingresses.filter(({ spec }) => spec.rules?.some((rule) => rule.host === host));
    const tls = own.flatMap(({ spec }) => spec.tls ?? []).find(({ hosts }) => hosts?.includes(host));
    if (!own.length) return status("warn", "not served");
    return tls ? certificates.line(namespace, tls.secretName, tls.hosts) : muted("none");
  };
  const list = table({
    label: "Domains",
    filter: false,
    key: ({ host }) => host,
    empty: "The application has no host name.",
    columns: [
      { title: "Host name", cell: ({ host, url }) => (url ? urlLink(url) : host) },
      textColumn("Role", ({ role }) => role),
      { title: "Certificate", cell: certificateCell },
      { title: "", cell: ({ host, isMain }) => !isMain && isReleased() && removeButton(app, host) },
    ],
  });
  const certificates = await certificatesOf({ ...page, namespace }, "ingress", list);
  const draw = () => list.show(certificates.rows(domainsOf(app)));
  const keep = (items, error) => {
    ingresses = error ? null : items;
    draw();
  };
  await page.live(path("Ingress", namespace), keep, { optional: true });
  const buttons = app.view(
    () => [domainsOf(app), app.workloads[0]?.metadata.uid],
    () => {
      draw();
      const add = isReleased() && domainsOf(app).length > 0 && addButton(app);
      return h("div", { class: "row" }, add, app.workloads.slice(0, 1).map(editHostButton));
    },
  );
  return section("Domains", list, buttons);
}

/** @param {ApiObject} app */
function domainsOf({ spec: { hosts = [], redirects = [] }, status: { urls = [] } }) {
  return [...new Set([...urls.map(hostOf), ...hosts, ...redirects])].map((host, index, [main]) => ({
    host,
    url: urls.find((each) => hostOf(each) === host),
    isMain: index === 0,
    role: redirects.includes(host) ? `Redirects to ${main}` : index ? "Additional name" : "Main name",
  }));
}

function addButton(app) {
  return changeButton(app, "Add host name", () => {
    const input = textInput({ required: true, placeholder: "www.shop.example.org" });
    const redirects = h("input", { type: "checkbox" });
    const hint = "Point it at the cluster in DNS. The other names keep working.";
    return {
      body: [field("Host name", input, hint), field("Redirect to the main name", redirects)],
      read: () => ({ [redirects.checked ? "redirectedHosts" : "otherHosts"]: [input.value.trim()] }),
    };
  });
}

const removeButton = (app, host) =>
  changeButton(app, "Remove", () => ({
    body: h("p", `${host} will no longer be served.`),
    read: () => ({ removedHosts: [host] }),
  }));

function changeButton(app, label, createForm) {
  const run = () => {
    const [{ body, read }, change] = [createForm(), new ApplicationChange()];
    return dialog({
      title: label,
      body: [body, change.element],
      submit: label,
      run: () => change.release(app, read()),
    });
  };
  const need = { verb: "update", kind: "Ingress", namespace: app.metadata.namespace };
  return action(label, { need, run, done: `The host names of ${app.metadata.name} were saved.` });
}
