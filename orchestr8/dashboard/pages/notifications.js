// Shows the channels to which problems are told, and adds, tests and removes them.

import { action, age, api, dialog, field, fill, h, missingRight, notice, quote, status, table } from "../lib/ui.js";

const PATH = "/orchestr8/v1/notifications";
const OF_CLUSTER = "kube-system";
const TONES = { Working: "ok", Idle: "idle", Failing: "bad", Unusable: "bad" };

export default async function (page) {
  const { namespace } = page;
  const secrets = (verb, where, name) => ({ verb, kind: "Secret", namespace: where, name });
  const pathOf = (channel) => `${PATH}/${encodeURIComponent(channel.namespace)}/${encodeURIComponent(channel.name)}`;
  const outcome = h("div", { role: "alert" });
  let shown;

  async function test(channel) {
    fill(outcome);
    const { master, error } = await api.post(`${pathOf(channel)}/test`, {});
    if (error) fill(outcome, notice("bad", `Master ${master} could not send to ${channel.name}: ${error}.`));
    return !error;
  }

  const nameOf = (each) => ([namespace, OF_CLUSTER].includes(each.namespace) ? "" : `${each.namespace}/`) + each.name;
  const buttons = (channel) =>
    h(
      "div",
      { class: "row" },
      action("Send a test", {
        need: secrets("update", channel.namespace, channel.name),
        run: () => test(channel),
        done: `${channel.name} took the test message.`,
      }),
      action("Remove", {
        need: secrets("delete", channel.namespace, channel.name),
        confirm: `${channel.name} will hear of no more problems.`,
        danger: true,
        run: () => api.delete(pathOf(channel)).then(refresh),
        done: `${channel.name} is removed.`,
      }),
    );
  const list = table({
    label: "Channels",
    key: pathOf,
    filter: false,
    empty: `Nobody is told of problems${namespace ? ` by a channel of ${namespace}` : ""} yet.`,
    columns: [
      { title: "Name", cell: nameOf },
      { title: "To", cell: (each) => each.target },
      { title: "About", cell: (each) => each.hears },
      { title: "Last told", cell: ({ sentAt }) => (sentAt ? [age(sentAt), " ago"] : "never"), sort: ({ sentAt }) => sentAt ?? "" },
      {
        title: "State",
        cell: (each) => [status(TONES[each.state], each.state), each.error && h("div", { class: "muted" }, each.error)],
      },
      { title: "", cell: buttons },
    ],
  });

  async function refresh() {
    const query = new URLSearchParams({ namespace, resourceVersion: 0 });
    const { channels } = await api.get(`${PATH}?${query}`, { signal: page.signal });
    if (shown !== (shown = JSON.stringify(channels))) list.show(channels);
  }

  const target = namespace || OF_CLUSTER;
  const adding = (label, fields, primary) =>
    action(label, {
      need: secrets("create", target),
      primary,
      run: () => dialog({ title: label, body: [scope(target), fields(target)], submit: "Add", run: add }),
      done: "The channel is added. Send it a test.",
    });

  async function add(form) {
    const { name, ...keys } = Object.fromEntries(new FormData(form));
    await api.post(pathOf({ namespace: target, name }), keys);
    await refresh();
  }

  page.command(`orchestr8 notify list${namespace ? ` -n ${quote(namespace)}` : ""}`);
  page.actions(adding("Add a webhook", webhookFields, true), adding("Add mail", mailFields));
  const missing = await missingRight(secrets("list", namespace));
  if (missing) return notice("idle", "Channels are Secrets, because their addresses are credentials. ", missing);
  await page.every(5, refresh);
  const about = "Each problem is told once when it has lasted half a minute, and once when it is mended.";
  return [h("p", { class: "muted" }, about), outcome, list];
}

function scope(namespace) {
  const what = namespace === OF_CLUSTER ? "the whole cluster" : `the namespace ${namespace}`;
  return h("p", { class: "muted" }, `The channel will hear of the problems of ${what}.`);
}

function input(name, more) {
  return h("input", { name, autocomplete: "off", spellcheck: "false", ...more });
}

function checkbox(label, name, value) {
  return h("label", { class: "row" }, h("input", { type: "checkbox", name, value }), label);
}

function nameField() {
  return field("Name", input("name", { required: true, pattern: "[a-z0-9.\\-]+" }), "Small letters, digits and dashes.");
}

function sharedFields(namespace) {
  const authority = h("textarea", { name: "ca.crt", rows: 3, class: "mono", spellcheck: "false" });
  return [
    namespace === OF_CLUSTER && checkbox("Only failures of the cluster itself", "severity", "failure"),
    h("details", h("summary", "The server has a private CA"), field("Certificate of the CA", authority, "In PEM.")),
  ];
}

function webhookFields(namespace) {
  return [
    nameField(),
    field("Address", input("url", { required: true }), "As your chat service gives it. It is not shown here again."),
    checkbox("Post only the text, for services that refuse other fields", "format", "text"),
    sharedFields(namespace),
  ];
}

function mailFields(namespace) {
  return [
    nameField(),
    field("Server", input("url", { required: true }), "smtp://HOST:587 for STARTTLS, or smtps://HOST:465 for TLS."),
    field("Recipients", input("to", { required: true }), "With commas between them."),
    field("Sender", input("from", { required: true })),
    field("Username", input("username")),
    field("Password", input("password", { type: "password", autocomplete: "new-password" })),
    sharedFields(namespace),
  ];
}
