// The Notifications page: lists, adds, tests and removes notification channels.

import { action, age, api, dialog, field, fieldError, fill, h, notice, quote, status, table } from "../lib/ui.js";

const PATH = "/orchestr8/v1/notifications";
const CLUSTER_NAMESPACE = "kube-system";
const FORMATS = {
  "": "Detect from the URL",
  json: "JSON, compatible with Slack",
  text: "JSON with only the text field",
  discord: "Discord",
  teams: "Teams Workflows",
  ntfy: "ntfy",
  telegram: "Telegram",
  heartbeat: "Heartbeat: an empty request every minute while nothing has failed",
};
const TONES = { Working: "ok", Idle: "idle", Paused: "warn", Failing: "bad", Unusable: "bad" };

/** @param {Page} page */
export default async function (page) {
  // The start page leads here for the cluster's channels, which must not change the selected namespace.
  const namespace = page.query.has("cluster") ? CLUSTER_NAMESPACE : page.namespace;
  const secrets = (verb, where, name) => ({ verb, kind: "Secret", namespace: where, name });
  const pathOf = (channel) => `${PATH}/${encodeURIComponent(channel.namespace)}/${encodeURIComponent(channel.name)}`;
  const outcome = h("div", { role: "alert" });
  let shown;

  async function test(channel) {
    fill(outcome);
    const { master, error, note } = await api.post(`${pathOf(channel)}/test`, {});
    await refresh();
    if (error) fill(outcome, notice("bad", `Master ${master} could not send to ${channel.name}: ${error}.`));
    else if (note) fill(outcome, notice("idle", note));
    return !error;
  }

  const nameOf = (each) =>
    ([namespace, CLUSTER_NAMESPACE].includes(each.namespace) ? "" : `${each.namespace}/`) + each.name;
  const logsButton = (channel) => {
    const need = secrets("update", channel.namespace, channel.name);
    const logs = `${pathOf(channel)}/logs`;
    if (channel.logsAs) return action("Omit log lines", { need, run: () => api.delete(logs).then(refresh) });
    return action("Include log lines", {
      need,
      confirm: `Alerts about crashes will send the last log lines to ${channel.name}. Logs can contain private data, and are read with your permissions.`,
      run: () => api.post(logs, {}).then(refresh),
    });
  };
  const buttons = (channel) =>
    h(
      "div",
      { class: "row" },
      action("Send a test", {
        need: secrets("update", channel.namespace, channel.name),
        run: () => test(channel),
        done: `Test message sent to ${channel.name}.`,
      }),
      !channel.heartbeat && channel.state !== "Unusable" && logsButton(channel),
      action("Remove", {
        need: secrets("delete", channel.namespace, channel.name),
        confirm: `${channel.name} will no longer receive alerts.`,
        danger: true,
        run: () => api.delete(pathOf(channel)).then(refresh),
        done: `${channel.name} was removed.`,
      }),
    );
  const list = table({
    label: "Channels",
    key: pathOf,
    filter: false,
    empty: `No notification channels${namespace ? ` in ${namespace}` : ""} yet.`,
    columns: [
      { title: "Name", cell: nameOf },
      { title: "To", cell: (each) => each.target },
      { title: "Scope", cell: (each) => each.hears },
      {
        title: "Last sent",
        cell: lastSent,
        sort: ({ sentAt }) => sentAt ?? "",
      },
      {
        title: "State",
        cell: (each) => [status(TONES[each.state], each.state), each.error && h("div", { class: "muted" }, each.error)],
      },
      { title: "", cell: buttons },
    ],
  });

  async function refresh() {
    const query = new URLSearchParams({ namespace, resourceVersion: "0" });
    const { channels } = await api.get(`${PATH}?${query}`, { signal: page.signal });
    const json = JSON.stringify(channels);
    if (json !== shown) list.show(channels);
    shown = json;
  }

  const target = namespace || CLUSTER_NAMESPACE;
  const adding = (label, fields, primary) =>
    action(label, {
      need: secrets("create", target),
      primary,
      run: () => dialog({ title: label, body: [scope(target), fields(target)], submit: "Add", run: add }),
      done: "Channel added. Send a test to check it.",
    });

  async function add(form) {
    const { name, ...keys } = Object.fromEntries(new FormData(form));
    await api.post(pathOf({ namespace: target, name }), keys).catch((error) => {
      if (error.body?.reason !== "AlreadyExists") throw error;
      throw fieldError("name", `A channel or another Secret is already named ${name}. Choose another name.`);
    });
    await refresh();
  }

  page.command(`orchestr8 notify list${namespace ? ` -n ${quote(namespace)}` : ""}`);
  page.actions(adding("Add a webhook", webhookFields, true), adding("Add email", mailFields));
  await page.every(5, refresh);
  const about = "An alert is sent when a problem has lasted 30 seconds, and again when it is resolved.";
  return [h("p", { class: "muted" }, about), outcome, list];
}

function lastSent({ sentAt, heartbeat, state }) {
  if (!sentAt) return "never";
  if (!heartbeat) return [age(sentAt), " ago"];
  return state === "Working" ? "every minute" : "-";
}

function scope(namespace) {
  const what = namespace === CLUSTER_NAMESPACE ? "the whole cluster" : `the namespace ${namespace}`;
  return h("p", { class: "muted" }, `The channel will receive alerts for ${what}.`);
}

function input(name, more) {
  return h("input", { name, autocomplete: "off", spellcheck: "false", ...more });
}

function checkbox(label, name, value) {
  return h("label", { class: "row" }, h("input", { type: "checkbox", name, value }), label);
}

function nameField() {
  return field(
    "Name",
    input("name", { required: true, pattern: "[a-z0-9.\\-]+" }),
    "Lower-case letters, digits and dashes.",
  );
}

function sharedFields(namespace) {
  const authority = h("textarea", { name: "ca.crt", rows: 3, class: "mono", spellcheck: "false" });
  return [
    namespace === CLUSTER_NAMESPACE && checkbox("Only cluster failures", "severity", "failure"),
    h("details", h("summary", "The server has a private CA"), field("CA certificate", authority, "In PEM format.")),
  ];
}

function webhookFields(namespace) {
  const formats = Object.entries(FORMATS).map(([value, label]) => h("option", { value }, label));
  return [
    nameField(),
    field(
      "URL",
      input("url", { required: true }),
      "The webhook URL from your chat service, with USER:PASSWORD@ if it needs a login. It will not be shown again.",
    ),
    field("Format", h("select", { name: "format" }, formats)),
    sharedFields(namespace),
  ];
}

function mailFields(namespace) {
  return [
    nameField(),
    field("Server", input("url", { required: true }), "smtp://HOST:587 for STARTTLS, or smtps://HOST:465 for TLS."),
    field("Recipients", input("to", { required: true }), "Separate addresses with commas."),
    field("Sender", input("from", { required: true })),
    field("Username", input("username")),
    field("Password", input("password", { type: "password", autocomplete: "new-password" })),
    sharedFields(namespace),
  ];
}
