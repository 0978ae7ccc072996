// The part of an application's form that says what runs: an image, a git branch, a Compose file or an upload.

import { field, fieldError, h } from "../../lib/ui.js";
import { fieldRow, textArea, textInput } from "../inputs.js";
import { muted } from "../object_parts.js";
import { yamlField } from "../yaml.js";
import { NAMES, setValue, WORDS } from "./controls.js";

const COMPOSE_EXAMPLE = "services:\n  web:\n    image: nginx:1.27\n    expose: [80]";
const TITLES = {
  image: "Container image",
  git: "Git repository",
  compose: "Compose file",
  upload: "Uploaded directory",
};

/** @param {ApiObject} spec */
export const sourceKind = ({ source = {} }) =>
  source.git ? "git" : source.compose ? "compose" : source.upload ? "upload" : "image";

/** Returns the choice of the source. A container cannot become a project, because it would leave its data behind. */
export function kindChoice(values, initial) {
  const existing = values?.spec.source?.compose ? ["compose", "git"] : ["image", "git"];
  const kinds = new Set([initial === "upload" && initial, ...(values ? existing : ["image", "git", "compose"])]);
  const radio = (value) =>
    h("label", h("input", { type: "radio", name: "kind", value, checked: value === initial }), TITLES[value]);
  return h("fieldset", { class: "choices" }, h("legend", "Source"), [...kinds].filter(Boolean).map(radio));
}

/** Returns a part for each kind. `complete(submission)` adds what the spec does not hold. */
export function sourceParts(controls, values) {
  const image = controls.text("source.image", "Image", { required: true, placeholder: "nginx:1.27" });
  const { directory = "its directory" } = values?.spec.source?.upload ?? {};
  return {
    image: { content: image.element, controls: [image], origin: image.input },
    git: gitPart(controls, values),
    compose: composePart(values),
    upload: { content: muted(`The files come from ${directory}. Other changes keep the image that runs.`) },
  };
}

function composePart(values) {
  const isUploaded = Boolean(values?.spec.source?.upload && !values.spec.source.upload.pasted);
  const hint = isUploaded
    ? "The cluster does not have this project's files. Leave this empty to change only its domains and updates."
    : "It cannot build images or refer to other files. For that, put it in a git repository.";
  const attributes = { name: "composeFile", rows: 14, required: !isUploaded, placeholder: COMPOSE_EXAMPLE };
  const editor = yamlField("Content of the Compose file", attributes, hint);
  editor.setText(values?.composeFile ?? "");
  const shown = editor.textarea.value;
  const complete = (submission) => {
    submission.spec.source = { upload: {}, compose: {}, ...submission.spec.source };
    if (editor.textarea.value !== shown) submission.composeFile = editor.textarea.value;
  };
  return { content: editor, complete };
}

function gitPart(controls, values) {
  const text = (path, label, options) => controls.text(`source.${path}`, label, options);
  const url = text("git.url", "Repository", {
    required: true,
    placeholder: "https://git.example.org/shop.git",
    hint: "https://HOST/PATH, or USER@HOST:PATH for SSH. Each new commit is built and released.",
  });
  const place = [
    text("git.branch", "Branch", { placeholder: "the default branch" }),
    text("git.path", "Directory", { placeholder: "the root" }),
    controls.period("source.git.everySeconds", "Look for commits every", [300, 900, 3_600], "minute"),
  ];
  const secret = text("git.secret", "Existing login", { hint: "The name of a Secret. A new login replaces it." });
  const image = [text("build.dockerfile", "Dockerfile", { placeholder: "Dockerfile" }), text("build.target", "Stage")];
  const buildSecrets = text("build.secrets", "Build secrets", {
    format: WORDS,
    placeholder: "id=npmrc,secret=tokens,key=npmrc",
    hint: "Each names a key of an existing Secret. Separate them with spaces.",
  });
  const project = [
    text("compose.files", "Compose files", { format: NAMES, placeholder: "found automatically" }),
    text("compose.profiles", "Compose profiles", { format: NAMES }),
    text("compose.allow", "Also allow", { format: NAMES, placeholder: "secret/mail, port/8080" }),
  ];
  const [login, args] = [loginFields(url.input), argumentsField(values?.buildArgs ?? {})];
  const elements = (all) => all.map(({ element }) => element);
  const content = [
    url.element,
    fieldRow(...elements(place)),
    disclosure("Private repository", login.content, secret.element),
    disclosure(
      "Build",
      fieldRow(...elements(image)),
      args.element,
      buildSecrets.element,
      fieldRow(...elements(project)),
    ),
  ];
  const complete = (submission) => Object.assign(submission, { gitLogin: login.read(), buildArgs: args.read() });
  return {
    content,
    controls: [url, ...place, secret, ...image, buildSecrets, ...project],
    complete,
    origin: url.input,
  };
}

const disclosure = (title, ...content) => h("details", h("summary", title), h("div", { class: "stack" }, content));

function loginFields(url) {
  const https = { username: textInput(), password: textInput({ type: "password", autocomplete: "new-password" }) };
  https["ca.crt"] = textArea({ rows: 2 });
  const ssh = { "ssh-privatekey": textArea(), known_hosts: textArea({ rows: 2 }) };
  const httpsFields = h(
    "div",
    { class: "stack" },
    fieldRow(field("User name", https.username), field("Token or password", https.password)),
    field("CA certificate", https["ca.crt"], "In PEM format, if a private CA has signed the server's certificate."),
  );
  const sshFields = fieldRow(
    field("Private key", ssh["ssh-privatekey"], "A deploy key without a passphrase."),
    field("The server's host keys", ssh.known_hosts, "Lines as in known_hosts, which your git server publishes."),
  );
  const update = () => {
    httpsFields.hidden = /^(ssh:\/\/|[^/@:]+@)/.test(url.value.trim());
    sshFields.hidden = !httpsFields.hidden;
  };
  url.addEventListener("input", update);
  update();
  const read = () => {
    const given = Object.entries(sshFields.hidden ? https : ssh).filter(([, input]) => input.value.trim());
    return Object.fromEntries(given.map(([key, { value }]) => [key, value.trim() + (sshFields.hidden ? "" : "\n")]));
  };
  return { content: [httpsFields, sshFields], read };
}

function argumentsField(args) {
  const lines = Object.entries(args).map((pair) => pair.join("="));
  const input = textArea({ name: "buildArgs", rows: 2, placeholder: "NAME=value", value: lines.join("\n") });
  const shown = input.value;
  const parse = (line, index) => {
    const [, name, value] = line.match(/^\s*([^=\s]+)=(.*)$/) ?? [];
    if (!name && line.trim()) throw fieldError(input.name, `Line ${index + 1} must have the form NAME=value.`);
    return name ? [[name, value]] : [];
  };
  const read = () => (input.value === shown ? null : Object.fromEntries(input.value.split("\n").flatMap(parse)));
  return { element: field("Build arguments", input, "One NAME=value per line. The image reveals them."), read };
}

/** Removes the fields of the earlier source. A project keeps its name and its main service. */
export function leaveSource(spec) {
  const { project, service } = spec.source?.compose ?? {};
  spec.source = {};
  delete spec.previews;
  setValue(spec, "source.compose.project", project);
  setValue(spec, "source.compose.service", service);
}
