// The forms of the Deploy page. Each has its `fields`, its `namespace` input, and `read()`, which returns the
// ReleaseRequest (applications/release_request.py). An input is named like its field in that request.

import { api, field, fieldError, h, may, path } from "../../lib/ui.js";
import { fieldRow, select, suggestions, textArea, textInput } from "../inputs.js";
import { yamlField } from "../yaml.js";

const HOST_HINT = "Optional. It is served over HTTPS with an automatic certificate.";
const COMPOSE_EXAMPLE = "services:\n  web:\n    image: nginx:1.27\n    expose: [80]";

const trimmed = (input) => input.value.trim();

/** @param {Page} page */
export function imageForm(page) {
  const image = textInput({ name: "image", required: true, placeholder: "nginx:1.27", value: page.query.get("image") });
  return containerForm(page, image, field("Image", image), () => trimmed(image));
}

/** @param {Page} page */
export async function gitForm(page) {
  const url = textInput({ required: true, placeholder: "https://git.example.org/shop.git" });
  const [branch, directory, secret, dockerfile] = [textInput(), textInput(), textInput(), textInput()];
  const previews = textInput({ placeholder: "feature/*" });
  const [target, composeFile, service] = [textInput(), textInput(), textInput({ placeholder: "automatic" })];
  const args = textArea({ name: "build.args", rows: 2, placeholder: "NAME=value" });
  const secrets = textArea({ name: "build.secrets", rows: 2, placeholder: "id=npmrc,secret=tokens,key=npmrc" });
  const fields = [
    field("Repository", url, "https://HOST/PATH, or USER@HOST:PATH for ssh."),
    fieldRow(field("Branch", branch, "Optional, such as main."), field("Directory", directory, "Optional.")),
    fieldRow(
      field("Git credentials", secret, "For a private repository, the name of a Secret with username and password."),
      field("Dockerfile", dockerfile, "Optional, relative to the directory."),
    ),
    fieldRow(
      field("Compose file", composeFile, "Optional. A file with a standard name is found automatically."),
      field("Service", service, "The Compose service behind the host name."),
    ),
    field("Build stage", target, "Optional. The default is the Dockerfile's last stage."),
    field("Build arguments", args, "One NAME=value per line. They can be read from the image."),
    field("Build secrets", secrets, "One id=NAME,secret=SECRET,key=KEY per line. The key defaults to the ID."),
    field("Previews", previews, "Optional. Each matching branch runs in a copy of the application, with its data."),
  ];
  const given = (input) => trimmed(input) || null;
  const parsed = (input, parse) => (trimmed(input) ? parse(input) : null);
  return {
    ...(await containerForm(page, url, fields, () => "")),
    readBranch: () => ({
      location: { url: trimmed(url), branch: given(branch), path: given(directory), secret: given(secret) },
      build: {
        dockerfile: given(dockerfile),
        target: given(target),
        args: parsed(args, parseVariables),
        secrets: parsed(secrets, parseBuildSecrets),
      },
      compose: (given(composeFile) || given(service)) && {
        files: [given(composeFile)].filter(Boolean),
        service: trimmed(service),
      },
      previews: given(previews),
    }),
  };
}

/** `origin` is the input with the image or the repository, which suggests the application's name. */
async function containerForm(page, origin, originFields, readImage) {
  const { name, namespace, port, host, namespaces, read } = commonInputs(page);
  const env = textArea({ name: "env", placeholder: "NAME=value" });
  const secrets = textArea({ name: "secretEnv", rows: 2, placeholder: "PASSWORD=value" });
  const envSecrets = textInput({ name: "envSecrets" });
  const database = textInput({ name: "databases" });
  const variable = textInput({ placeholder: "DATABASE_URL" });
  const healthPath = textInput({ name: "healthPath", placeholder: "/health" });
  const replicas = h("input", { name: "replicas", type: "number", min: 0, step: 1, placeholder: "1" });
  const releaseCommand = textInput({ name: "releaseCommand", placeholder: "python manage.py migrate" });
  const storageClass = await storageClassInput(page);
  const mount = textInput({ name: "volume.path" });
  const size = textInput({ name: "volume.size", placeholder: "1Gi" });
  suggestFrom(origin, name, (text) => dnsName(text.replace(/^.*\/|\.git$/g, "").split(/[:@]/)[0]));
  return {
    namespace,
    fields: [
      originFields,
      fieldRow(field("Name", name), field("Namespace", namespace)),
      fieldRow(field("Port", port, "The port on which the container listens."), field("Host name", host, HOST_HINT)),
      field("Variables", env, "One NAME=value per line. Viewers see their names, but not their values."),
      field("Secret variables", secrets, "Like those of an env file: viewers do not see their names either."),
      field("Existing Secrets", envSecrets, "Optional names. Each of their keys becomes a variable."),
      fieldRow(
        field("Database", database, "Optional. A name from the Databases page."),
        field("Its URL goes in", variable),
      ),
      fieldRow(
        field("Volume path", mount, "Optional, such as /data. Other files are lost with the pod."),
        field("Volume size", size),
        field("Storage class", storageClass, "The default is a class with snapshots."),
      ),
      fieldRow(
        field("Health path", healthPath, "Optional. A pod gets traffic once this path responds."),
        field("Replicas", replicas, "With a volume, there can be only one."),
      ),
      field(
        "Release command",
        releaseCommand,
        "Optional. It runs once from the new image, before new pods get traffic.",
      ),
      namespaces,
    ],
    read() {
      const volume = { path: trimmed(mount), size: trimmed(size), storageClass: trimmed(storageClass) };
      const application = {
        ...read(),
        image: readImage(),
        env: parseVariables(env),
        secretEnv: parseVariables(secrets),
        envSecrets: envSecrets.value.split(/[\s,]+/).filter(Boolean),
        databases: trimmed(database) ? { [trimmed(variable) || "DATABASE_URL"]: trimmed(database) } : {},
        volume: Object.values(volume).some(Boolean) ? volume : null,
        healthPath: trimmed(healthPath),
        replicas: replicas.value ? replicas.valueAsNumber : null,
      };
      return { application, releaseCommand: trimmed(releaseCommand) || null };
    },
  };
}

/** Resolves to a choice of the storage classes, or to a text field if the user may not list them. */
async function storageClassInput({ signal }) {
  const name = "volume.storageClass";
  if (!(await may({ verb: "list", kind: "StorageClass" }))) return textInput({ name, placeholder: "automatic" });
  const { items } = await api.get(path("StorageClass"), { signal });
  const options = items.map(({ metadata }) => [metadata.name, metadata.name]);
  return Object.assign(select([["", "automatic"], ...options]), { name });
}

/** @param {Page} page */
export function composeForm(page) {
  const { name, namespace, port, host, namespaces, read } = commonInputs(page);
  const hint = "For builds, bind mounts and other files, use the Git tab or the command line (orchestr8 deploy DIR).";
  const editor = yamlField("Compose file", { rows: 12, required: true, placeholder: COMPOSE_EXAMPLE }, hint);
  const variables = textArea({ rows: 2, placeholder: "NAME=value" });
  const service = textInput({ placeholder: "automatic" });
  port.placeholder = "automatic";
  if (!page.namespace) suggestFrom(name, namespace, dnsName); // as `compose up` does
  return {
    namespace,
    fields: [
      fieldRow(field("Project name", name), field("Namespace", namespace)),
      editor,
      field("Variables", variables, "The content of the project's .env file."),
      field("Host name", host, HOST_HINT),
      fieldRow(field("Service", service, "The service behind the host name."), field("Port", port, "Its HTTP port.")),
      namespaces,
    ],
    read: () => ({
      // The master derives the same name (compose/objects.py). The page needs it for its link.
      application: { ...read(), name: dnsName(name.value).replace(/^\d/, "x-$&"), image: "" },
      project: {
        name: trimmed(name),
        text: editor.textarea.value,
        variables: variables.value,
        service: trimmed(service),
      },
    }),
  };
}

function commonInputs(page) {
  const name = textInput({ name: "name", required: true });
  const namespace = textInput({
    name: "namespace",
    required: true,
    pattern: " *[a-z0-9\\-]+ *",
    title: "Lower-case letters, digits and hyphens",
    value: page.namespace || "default",
  });
  const port = h("input", { name: "port", type: "number", min: 1, max: 65535 });
  const host = textInput({ name: "host", placeholder: "shop.example.org" });
  const read = () => ({ name: trimmed(name), port: port.valueAsNumber || null, host: trimmed(host) });
  return { name, namespace, port, host, namespaces: suggestions(namespace, page.namespaces), read };
}

/** Derives `target` from `source` until the user edits it. */
function suggestFrom(source, target, derive) {
  const update = () => {
    target.value = derive(trimmed(source));
  };
  source.addEventListener("input", update);
  target.addEventListener("input", () => source.removeEventListener("input", update));
  update();
}

const dnsName = (text) =>
  text
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .replace(/^-|-$/g, "");

/** Parses lines of NAME=value. Quotes around a value are removed, because the lines often come from a .env file. */
export function parseVariables(input) {
  const variables = new Map();
  for (const [number, line] of numberedLines(input)) {
    const [, name, value] = line.match(/^(?:export\s+)?([^=\s]+)\s*=\s*(.*)$/s) ?? [];
    if (!name) throw lineError(input, number, "must have the form NAME=value");
    if (variables.has(name)) throw lineError(input, number, `sets ${name} again`);
    variables.set(name, value.replace(/^(["'])(.*)\1$/s, "$2"));
  }
  return Object.fromEntries(variables);
}

/** Parses lines in the syntax of --build-secret. Each names a key of a Secret, so the form never holds a value. */
function parseBuildSecrets(input) {
  const secrets = new Map();
  for (const [number, line] of numberedLines(input)) {
    const pairs = line.split(",").map((each) => each.trim().split("="));
    const { id = "", secret = "", key = id, ...others } = Object.fromEntries(pairs);
    const isValid = /^[\w.][\w.-]{0,127}$/.test(id) && /^[a-z0-9][a-z0-9.-]{0,252}$/.test(secret) && key;
    if (!isValid || Object.keys(others).length || pairs.some((each) => each.length !== 2))
      throw lineError(input, number, "must have the form id=NAME,secret=SECRET,key=KEY, and name an existing Secret");
    if (secrets.has(id)) throw lineError(input, number, `sets ${id} again`);
    secrets.set(id, { secret, key });
  }
  return Object.fromEntries(secrets);
}

/** Returns [number, text] for each line that is neither empty nor a comment. */
const numberedLines = (input) =>
  input.value
    .split("\n")
    .map((line, index) => [index + 1, line.trim()])
    .filter(([, line]) => line && !line.startsWith("#"));

const lineError = (input, number, problem) => fieldError(input.name, `Line ${number} ${problem}.`);
