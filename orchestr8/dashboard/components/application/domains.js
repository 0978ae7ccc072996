// Lists an application's host names, with the state of their DNS records and certificates.

import { api, h, href, may, section, status, table } from "../../lib/ui.js";
import { changeButton, formButton } from "../deploy/links.js";
import { caLink } from "../deploy/site_view.js";
import { inFormWords } from "../deploy/words.js";
import { muted, textColumn } from "../object_parts.js";
import { urlLink } from "./summary.js";

const READ_SECONDS = 15;

const normalised = (host) => host.toLowerCase().replace(/\.$/, "");
const hostOf = (url) => url.split(/[/:]+/)[1];

/** @param {Page} page */
export async function domainsTab(app, page) {
  const { namespace } = app.metadata;
  const mayRead = await may({ verb: "list", kind: "Ingress", namespace });
  const maySetUp = await may({ verb: "patch", kind: "ClusterSettings", name: "cluster" });
  const reports = new Map();
  const checked = (draw) => (row) => {
    if (!row.report) return status("unknown", mayRead ? "checking" : "unknown");
    return Object.keys(row.report.problems).length ? draw(row) : status("bad", "not served");
  };
  const list = table({
    label: "Domains",
    filter: false,
    key: ({ host }) => host,
    empty: "The application has no host name.",
    columns: [
      { title: "Host name", cell: ({ host, url }) => (url ? urlLink(url) : host) },
      textColumn("Role", ({ role }) => role),
      { title: "DNS record", cell: checked(dnsState) },
      { title: "Certificate", cell: checked((row) => certificateState(app, row, maySetUp)) },
      { title: "", cell: (row) => row.isOwn && h("div", { class: "row buttons" }, buttons(app, row)) },
    ],
  });
  const draw = () => list.show(domainsOf(app).map((each) => ({ ...each, report: reports.get(each.host) })));
  const check = async ({ host }) => {
    const address = `/orchestr8/v1/ingress-hosts/${namespace}/${encodeURIComponent(host)}?dns=true`;
    const before = JSON.stringify(reports.get(host));
    reports.set(host, await api.get(address, { signal: page.signal }).catch(() => undefined));
    if (JSON.stringify(reports.get(host)) !== before) draw();
  };
  // A lookup can take seconds, so the table does not wait for it.
  const checkAll = () => void (mayRead && domainsOf(app).forEach(check));
  await page.every(READ_SECONDS, checkAll);
  const edit = app.view(
    () => [domainsOf(app), app.status.currentRelease?.phase, app.status.siteFailures],
    () => {
      draw();
      checkAll();
      return formButton("Edit domains", app.metadata, { section: "domains" });
    },
  );
  return section("Domains", list, edit);
}

/** The status has the names that serve pages. The spec may still hold the names of a failed change. */
function domainsOf({ spec, status: { urls = [] } }) {
  const [hosts, redirects] = [spec.hosts, spec.redirects].map((names = []) => names.map(normalised));
  const served = urls.map(hostOf);
  return [...new Set([...served, ...redirects])].map((host, index) => ({
    host,
    url: urls[index],
    role: urls[index] ? (index ? "Additional name" : "Main name") : `Redirects to ${served[0]}`,
    isMain: index === 0,
    isOwn: [...hosts, ...redirects].includes(host),
  }));
}

const explained = (tone, word, ...details) => [status(tone, word), details.length > 0 && h("div", muted(details))];

function dnsState({ report: { resolved, addresses = [] } }) {
  const wanted = addresses.slice(0, 3).join(" or ");
  if (!resolved) return status("unknown", "no answer from DNS");
  if (!resolved.length) return explained("bad", "missing", wanted && `Add a record that points at ${wanted}.`);
  const others = resolved.filter((each) => !addresses.includes(each));
  if (!others.length) return status("ok", `points at ${resolved.join(", ")}`);
  const advice = `The cluster is at ${wanted || "another address"}. This is right only if a router or proxy there forwards to it.`;
  return explained("warn", `points at ${others.join(", ")}`, advice);
}

function certificateState(app, { host, report: { issuer, ca, acme, problems } }, maySetUp) {
  const failure = app.status.siteFailures?.find((each) => each.host === host && each.reason === "CertificateInvalid");
  const [problem] = Object.values(problems).flat();
  if (failure) return explained("bad", "invalid", `The site ${failure.cause}.`);
  if (!issuer) return explained("bad", "none yet", problem && inFormWords(problem));
  if (issuer === "acme") return status("ok", "issued automatically");
  if (issuer === "user") return status("ok", "your own");
  const setUp = maySetUp ? h("a", { href: href("settings") }, "Set up Let's Encrypt") : "Ask for Let's Encrypt";
  const trust = ca && [", or import ", caLink(host, ca, "the cluster's CA")];
  return explained("warn", "not trusted by browsers", acme ? "It is replaced once DNS is right" : setUp, trust, ".");
}

/** @type {(app: ApiObject, row: ApiObject) => unknown} */
function buttons(app, { host, isMain }) {
  const without = (spec) => {
    for (const list of ["hosts", "redirects"])
      spec[list] = (spec[list] ?? []).filter((each) => normalised(each) !== host);
    if (!spec.hosts.length) spec.hosts = spec.redirects.splice(0, 1);
  };
  const promote = (spec) => {
    without(spec);
    spec.hosts.unshift(host);
  };
  return [
    !isMain && changeButton("Make main", app.metadata, `Make ${host} the main name`, promote),
    changeButton("Remove", app.metadata, `Remove ${host}`, without),
  ];
}
