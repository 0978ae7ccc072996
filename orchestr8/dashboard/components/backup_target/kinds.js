// The inputs of each kind of backup target, and the address that they stand for (backup/restic/address.py).

import { field, h } from "../../lib/ui.js";
import { fieldRow, select, textArea, textInput } from "../inputs.js";

const encodePath = (text) => text.split("/").map(encodeURIComponent).join("/");
const advanced = (...fields) => h("details", h("summary", "Advanced"), h("div", { class: "stack" }, fields));

/**
 * `fields(location)` gets the parts of the present address if it is of this kind, in which case its keys may be left
 * empty. `address(values)` gets the form's values by their names.
 * @type {Record<string, {label: string, fields(location?: ApiObject): unknown, address(values: ApiObject): string}>}
 */
export const KINDS = {
  s3: { label: "S3 bucket", fields: s3Fields, address: s3Address },
  sftp: { label: "SFTP server", fields: sftpFields, address: sftpAddress },
  file: {
    label: "Directory on every host",
    fields: directoryFields,
    address: ({ path }) => `file://${encodePath(path)}`,
  },
};

const required = (name, value, more) => textInput({ name, value, required: true, ...more });

/** Returns the attributes of an input for a key of the target's Secret. */
const credential = (key, location) => ({
  name: `credentials.${key}`,
  required: !location,
  placeholder: location && "Unchanged",
});

function s3Fields(location) {
  const optional = (key) => ({ ...credential(key, location), required: false });
  const lookups = [
    ["", "Automatic"],
    ["path", "In the path"],
    ["dns", "In the host name"],
  ];
  const lookup = Object.assign(select(lookups, location?.bucket_lookup.replace("auto", "")), { name: "bucketLookup" });
  const days = h("input", { type: "number", name: "lockDays", min: 0, step: 1 });
  return [
    field("Endpoint", required("endpoint", location?.endpoint, { placeholder: "https://s3.example.org" })),
    fieldRow(
      field("Bucket", required("host", location?.host)),
      field("Prefix", textInput({ name: "path", value: location?.path.slice(1), placeholder: "Optional" })),
      field("Region", textInput({ name: "region", value: location?.region, placeholder: "Optional" })),
    ),
    field("Access key ID", textInput(credential("AWS_ACCESS_KEY_ID", location))),
    field("Secret access key", textInput({ ...credential("AWS_SECRET_ACCESS_KEY", location), type: "password" })),
    h(
      "p",
      { class: "muted" },
      "If the bucket supports object lock, a backup cannot be deleted for 14 days. A lock cannot be lifted.",
    ),
    advanced(
      field("Days of the lock", days, "0 turns the lock off. Leave empty to keep the present or default period."),
      field("Bucket name", lookup),
      field("Session token", textInput({ ...optional("AWS_SESSION_TOKEN"), type: "password" })),
      field("CA certificate", textArea(optional("ca.crt")), "In PEM format, if a private CA has signed the endpoint."),
    ),
  ];
}

function s3Address({ endpoint, host, path, region, bucketLookup }) {
  const options = { endpoint: endpoint.includes("://") ? endpoint : `https://${endpoint}`, region };
  // The address identifies the target, so it is spelled as on the command line.
  const query = Object.entries({ ...options, "bucket-lookup": bucketLookup })
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}=${encodeURIComponent(value).replace(/%(3A|2F|5B|5D)/g, decodeURIComponent)}`);
  const prefix = path && `/${encodePath(path.replace(/^\/+/, ""))}`;
  return `s3://${encodeURIComponent(host)}${prefix}?${query.join("&")}`;
}

function sftpFields(location) {
  const port = h("input", { type: "number", name: "port", min: 1, max: 65535, placeholder: "22" });
  port.value = location?.port ?? "";
  const directory = required("path", location?.is_in_home ? location.path.slice(1) : location?.path);
  return [
    fieldRow(
      field("Server", required("host", location?.host, { placeholder: "nas.example.org" })),
      field("Port", port),
      field("User", required("user", location?.user)),
    ),
    field("Directory", directory, "Without a leading slash, it is in the user's home directory."),
    field("Private key", textArea(credential("ssh-privatekey", location)), "An SSH key without a passphrase."),
    field("Host key", textArea(credential("known_hosts", location)), "The server's line from a known_hosts file."),
  ];
}

function sftpAddress({ host, port, user, path }) {
  const server = /^[\da-f]*:[\da-f]*:[\da-f:.]*$/i.test(host) ? `[${host}]` : encodeURIComponent(host);
  const directory = path.startsWith("/") ? path : `/~/${path.replace(/^~\//, "")}`;
  return `sftp://${encodeURIComponent(user)}@${server}${port && `:${port}`}${encodePath(directory)}`;
}

function directoryFields(location) {
  const input = required("path", location?.path, { pattern: "/.+", placeholder: "/mnt/backups" });
  return field("Directory", input, "An absolute path, at which every host mounts the same storage, such as a NAS.");
}
