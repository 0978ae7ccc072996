// Shows a host name's report (master/ingress/host_route.py): what the user must do before a browser can open it.

import { h, notice } from "../../lib/ui.js";
import { inFormWords } from "./words.js";

export function siteView(report) {
  const { url, addresses, addressAdvice, issuer, dns01, ca, problems } = report;
  const host = new URL(url).hostname;
  return [
    h("p", h("a", { class: "url", href: url, target: "_blank", rel: "noopener noreferrer" }, url)),
    Object.values(problems)
      .flat()
      .map((problem) => notice("warn", inFormWords(problem))),
    (issuer !== "acme" || dns01) && h("p", `Point ${host} at ${addresses.slice(0, 3).join(" or ")} in DNS.`),
    addressAdvice && h("p", { class: "muted" }, inFormWords(addressAdvice)),
    ca && h("p", "Browsers trust its certificate only after you import ", caLink(host, ca, "the cluster's CA"), "."),
  ];
}

export const caLink = (host, ca, text) =>
  h("a", { href: `data:application/x-pem-file,${encodeURIComponent(ca)}`, download: `${host}-ca.crt` }, text);
