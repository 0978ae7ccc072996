// Runs one command in a workload's newest pod, using the protocol of `kubectl exec`.

import { modal } from "../lib/dialog.js";
import { action, api, command, failure, field, fill, h, objectLink, path, quote, status } from "../lib/ui.js";
import { containerSelect, textInput } from "./inputs.js";
import { coloured } from "./log_colours.js";
import { muted, named } from "./object_parts.js";
import { controllerOf, podState, selectorOf } from "./workload_state.js";

const [STDOUT, STDERR, STATUS] = [1, 2, 3]; // the first byte of each message
const KEPT_CHARS = 200_000;
const PAINT_MS = 100;
const REVISION_HASH = "controller-revision-hash";

export function runCommandButton(reference) {
  const { namespace, name } = reference.metadata;
  const need = [
    { verb: "create", kind: "Pod", subresource: "exec", namespace },
    { verb: "list", kind: "Pod", namespace },
  ];
  const run = async () => openDialog(await api.latest(path(reference.kind, namespace, name)));
  return action("Run command", { need, run });
}

function openDialog(workload) {
  const closed = new AbortController();
  const input = textInput({ class: "mono", required: true, pattern: ".*\\S.*", placeholder: "python manage.py check" });
  const shell = h("input", { type: "checkbox", checked: true });
  const container = containerSelect(workload);
  const equivalent = h("div");
  const result = h("div", { class: "stack" });
  const words = () => (shell.checked ? ["sh", "-c", input.value] : input.value.trim().split(/\s+/));
  const oninput = () => {
    const line = `orchestr8 exec ${named(workload)} -c ${quote(container.value)} -- ${words().map(quote).join(" ")}`;
    fill(equivalent, input.value.trim() && command(line));
  };
  const submit = h("button", { class: "primary" }, "Run");
  const onsubmit = async (event) => {
    event.preventDefault();
    if (submit.ariaDisabled) return;
    submit.ariaDisabled = "true";
    try {
      await runAndShow(await findNewestPod(workload), container.value, words(), result, closed.signal);
    } catch (error) {
      fill(result, h("div", { role: "alert" }, failure(error)));
    }
    submit.ariaDisabled = null;
  };
  const form = h(
    "form",
    { class: "stack", onsubmit, oninput },
    field("Command", input, "It runs in a ready pod of the newest revision, and is recorded in the audit log."),
    container.length > 1 && field("Container", container),
    field("Run it with sh", shell),
    equivalent,
    result,
    h("div", { class: "row end" }, h("button", { type: "button", onclick: () => element.close() }, "Close"), submit),
  );
  const element = modal(`Run a command in ${workload.metadata.name}`, form, "wide");
  element.addEventListener("close", () => closed.abort());
  addEventListener("hashchange", () => element.close(), { signal: closed.signal });
}

/** Never falls back to an older revision, where a migration would run the old code and report success. */
async function findNewestPod({ kind, metadata: { namespace, name } }) {
  const workload = await api.latest(path(kind, namespace, name));
  const selector = new URLSearchParams({ labelSelector: selectorOf(workload) });
  const list = async (listed) => (await api.latest(`${path(listed, namespace)}?${selector}`)).items;
  const [isNewest, pods] = await Promise.all([newestRevisionFilter(workload, list), list("Pod")]);
  const isObserved = workload.status?.observedGeneration >= workload.metadata.generation;
  const pod = isObserved && pods.find((each) => isNewest(each) && podState(each).tone === "ok");
  if (!pod) throw new Error(`${name} has no ready pod of its newest revision. Wait for the rollout, or roll it back.`);
  return pod;
}

async function newestRevisionFilter(workload, list) {
  const isOwned = (each) => controllerOf(each)?.uid === workload.metadata.uid;
  const hasHash = (hash) => (pod) => isOwned(pod) && pod.metadata.labels?.[REVISION_HASH] === hash;
  const numberOf = (each) => each.revision ?? Number(each.metadata.annotations?.["deployment.kubernetes.io/revision"]);
  const newest = async (kind) => (await list(kind)).filter(isOwned).sort((a, b) => numberOf(b) - numberOf(a))[0];
  if (workload.kind === "StatefulSet") return hasHash(workload.status?.updateRevision);
  if (workload.kind === "DaemonSet")
    return hasHash((await newest("ControllerRevision"))?.metadata.labels[REVISION_HASH]);
  if (workload.kind !== "Deployment") return isOwned;
  const replicaSet = await newest("ReplicaSet");
  return (pod) => replicaSet && controllerOf(pod)?.uid === replicaSet.metadata.uid;
}

async function runAndShow({ metadata: { namespace, name } }, container, words, result, signal) {
  const state = h("span", { role: "status" }, status("busy", "Running"));
  const note = muted("Closing this dialog may interrupt the command.");
  const text = h("span");
  const output = h("pre", { class: "text tail", tabindex: 0, role: "region", "aria-label": "Output" }, text);
  fill(result, h("div", { class: "row" }, state, h("span", "in ", objectLink("Pod", namespace, name)), note), output);
  let [kept, isCut, timer] = ["", false, 0];
  const paint = () => {
    timer = 0;
    fill(text, coloured(kept.trimEnd()));
  };
  const query = new URLSearchParams({ container, stdout: "true", stderr: "true" });
  for (const word of words) query.append("command", word);
  const ending = await execute(`${path("Pod", namespace, name, "exec")}?${query}`, signal, (more) => {
    isCut ||= kept.length + more.length > KEPT_CHARS;
    kept = (kept + more).slice(-KEPT_CHARS);
    if (!timer) timer = setTimeout(paint, PAINT_MS);
  });
  output.hidden = !kept.trim();
  paint();
  fill(note, isCut ? "Only the end of the output is shown." : output.hidden && "There was no output.");
  fill(state, describeEnding(ending));
}

/** Resolves to the API's Status of the command. Passes its stdout and stderr to `write`. */
function execute(address, signal, write) {
  signal.throwIfAborted();
  const socket = api.socket(address, ["v5.channel.k8s.io"]);
  const decoders = { [STDOUT]: new TextDecoder(), [STDERR]: new TextDecoder() };
  let ending = { message: "The command could not be started. Check that the pod and its node are running." };
  socket.binaryType = "arraybuffer";
  socket.onopen = () => {
    ending = { message: "The connection was lost, so the result is unknown. The command may still be running." };
  };
  socket.onmessage = ({ data }) => {
    const [channel, bytes] = [new Uint8Array(data)[0], new Uint8Array(data, 1)];
    if (channel === STATUS && bytes.length) ending = JSON.parse(new TextDecoder().decode(bytes));
    else if (channel in decoders) write(decoders[channel].decode(bytes, { stream: true }));
  };
  signal.addEventListener("abort", () => socket.close());
  return new Promise((resolve) => socket.addEventListener("close", () => resolve(ending)));
}

/** @param {ApiObject} ending */
function describeEnding(ending) {
  if (ending.status === "Success") return status("ok", "Exit code 0");
  const code = ending.details?.causes?.find(({ reason }) => reason === "ExitCode")?.message;
  return status("bad", code ? `Exit code ${code}` : ending.message);
}
