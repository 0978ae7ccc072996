// Turns certificates from Let's Encrypt or another ACME server on and off, as `orchestr8 certificate acme` does.

import { action, api, dialog, facts, field, h, path, status } from "../lib/ui.js";
import { select, textArea, textInput } from "./inputs.js";

const LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory";
const FIELD = "spec.ingress.acme";
export const EDIT_SETTINGS = { verb: "patch", kind: "ClusterSettings", name: "cluster" };

const settingsPath = () => path(EDIT_SETTINGS.kind, "", EDIT_SETTINGS.name);
const patchAcme = (acme) => api.patch(settingsPath(), { spec: { ingress: { acme } } });

export const readAcme = async () => (await api.latest(settingsPath())).spec.ingress?.acme ?? {};

/** @param {ApiObject} spec */
export function acmeCard({ ingress }) {
  const { directory, email } = ingress?.acme ?? {};
  const turnOff = action("Turn off", {
    need: EDIT_SETTINGS,
    danger: true,
    confirm: "Certificates will no longer be renewed, so browsers will refuse each site once its certificate expires.",
    run: () => patchAcme({ directory: null }),
    done: "Certificates are no longer renewed.",
  });
  return h(
    "section",
    { class: "card", "aria-label": "Certificates" },
    h("h2", "Certificates"),
    facts([
      ["Automatic certificates", directory ? status("ok", "On") : status("idle", "Off")],
      ["Authority", directory === LETS_ENCRYPT ? "Let's Encrypt" : directory],
      ["Contact", directory && email],
    ]),
    h("div", { class: "row" }, acmeButton(directory ? "Change" : undefined), directory && turnOff),
  );
}

export const acmeButton = (label = "Set up Let's Encrypt", onChange = () => {}) =>
  action(label, {
    need: EDIT_SETTINGS,
    run: () => editAcme(onChange),
    done: "Each site now gets a certificate, which is renewed automatically.",
  });

async function editAcme(onChange) {
  const present = await readAcme();
  const isOther = Boolean(present.directory) && present.directory !== LETS_ENCRYPT;
  const authorities = [
    [LETS_ENCRYPT, "Let's Encrypt"],
    ["", "Another ACME server"],
  ];
  const authority = select(authorities, isOther ? "" : LETS_ENCRYPT);
  const directory = textInput({ name: `${FIELD}.directory`, value: isOther ? present.directory : "" });
  const caBundle = textArea({ name: `${FIELD}.caBundle`, value: present.caBundle });
  const email = textInput({ name: `${FIELD}.email`, value: present.email, placeholder: "Optional" });
  const server = h(
    "div",
    { class: "stack" },
    field("Directory URL", directory),
    field("CA certificate", caBundle, "In PEM format, if a private CA has signed the server's own certificate."),
  );
  const showServer = () => {
    server.hidden = Boolean(authority.value);
    directory.required = !authority.value;
  };
  authority.onchange = showServer;
  showServer();
  const body = [
    field("Authority", authority),
    server,
    field("Email address", email, "The authority's contact. Alerts about certificates go to your channels."),
    h("p", "Each site's name must point to this cluster, and the authority must be able to reach port 80."),
    field("I accept the authority's terms of service", h("input", { type: "checkbox", required: true })),
  ];
  const run = async () => {
    await patchAcme({
      directory: authority.value || directory.value.trim(),
      // A private CA would keep the masters from trusting Let's Encrypt.
      caBundle: (!authority.value && caBundle.value.trim()) || null,
      email: email.value.trim() || null,
    });
    onChange();
  };
  return dialog({ title: "Automatic certificates", body, submit: "Save", run });
}
