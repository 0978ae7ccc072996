// Shows the validity of Ingress and Gateway certificates.
import { api, duration, h, now, status } from "../lib/ui.js";

const READ_SECONDS = 30;

/**
 * Resolves to {rows, line} for the table `list` of "ingress" or "gateway" objects. `rows(items)` returns the items
 * unchanged and refreshes their dates. `line(namespace, secret, hosts)` renders one certificate.
 */
export async function certificatesOf(page, owner, list) {
  let all = [];
  /** @type {ApiObject | null} Null if the request failed. */
  let dates = {};
  async function read() {
    const before = JSON.stringify(dates);
    dates = await api
      .get(`/orchestr8/v1/${owner}-certificates/${encodeURIComponent(page.namespace)}`)
      .catch(() => null);
    if (JSON.stringify(dates) !== before) list.show(all.map((each) => ({ ...each })));
  }
  await page.every(READ_SECONDS, read);
  return {
    rows(items) {
      read();
      all = items;
      return items;
    },
    line: (namespace, secret, hosts) => [
      secret ? stateOf(dates, `${namespace}/${secret}`) : status("idle", "no Secret set"),
      h("div", { class: "muted" }, `${hosts.join(", ")}${secret ? `, in Secret ${secret}` : ""}`),
    ],
  };
}

/** Returns the status of a certificate. One in the last tenth of its lifetime is overdue for renewal. */
function stateOf(all, key) {
  if (!all) return status("unknown", "unknown");
  const dates = all[key];
  if (dates === undefined) return status("unknown", "loading");
  if (!dates) return status("bad", "no certificate");
  const [from, until] = [Date.parse(dates.validFrom), Date.parse(dates.validUntil)];
  if (now() < from) return status("bad", "not valid yet");
  if (now() > until) return status("bad", `expired ${duration((now() - until) / 1000)} ago`);
  return status(until - now() < (until - from) / 10 ? "warn" : "ok", `valid for ${duration((until - now()) / 1000)}`);
}
