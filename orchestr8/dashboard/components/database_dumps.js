// Imports and exports a dump, through the same routes as `orchestr8 database import` and `export`.

import { action, announce, bytes, command, dialog, field, fieldError, fill, h, notice, quote } from "../lib/ui.js";
import { download } from "./download.js";
import { converse, FileChunks } from "./dump_socket.js";
import { select, textArea } from "./inputs.js";
import { goBack } from "./past/dialog.js";
import { nameConfirmation } from "./volume_actions.js";

const NO_POINT = "The volume has no snapshots, so only a backup can undo a successful import.";
const EXTENSIONS = { "sql.gz": "SQL, compressed", sql: "SQL", dump: "PostgreSQL's custom format" };

// It is outside the page, so that it survives navigation.
const background = h("section", { class: "background-work stack", "aria-label": "Transfers in the background" });

/** A transfer that a dialog starts. Its progress moves to a corner of the window if the dialog is closed. */
class Transfer {
  stopped = new AbortController();
  text = h("p");

  constructor(verb, place) {
    this.cancel = action(`Cancel ${verb}`, { writes: false, run: () => this.stopped.abort() });
    this.element = h("div", { class: "card row spread" }, this.text, this.cancel);
    this.place = place;
  }

  async run(address, handle) {
    const ended = new AbortController();
    const options = { signal: ended.signal };
    const moveOut = () => document.body.append(fill(background, [...background.children], this.element));
    this.place.closest("dialog").addEventListener("close", moveOut, options);
    addEventListener("beforeunload", (event) => event.preventDefault(), options); // the data passes through this tab
    fill(this.place, this.element);
    try {
      return await converse(address, handle, this.stopped.signal);
    } finally {
      ended.abort();
      this.element.remove();
    }
  }
}

/** `address` is the database's route. */
export async function exportDump(address, name, isPostgres) {
  const format = select(Object.entries(EXTENSIONS).filter(([each]) => isPostgres || each !== "dump"));
  const progress = h("div");
  async function run() {
    const extension = format.value;
    const pipe = extension === "sql.gz" ? new CompressionStream("gzip") : new TransformStream();
    const writer = pipe.writable.getWriter();
    const file = new Response(pipe.readable).blob(); // the browser keeps a large one on disk
    const transfer = new Transfer("export", progress);
    let size = 0;
    const handle = async ({ data }) => {
      if (!data) return undefined;
      size += data.length;
      fill(transfer.text, `Exporting ${name}: ${bytes(size)}`);
      await writer.write(data);
    };
    fill(transfer.text, `Exporting ${name}…`);
    const result = await transfer.run(`${address}/export?archive=${extension === "dump"}`, handle);
    await writer.close();
    const cause = transfer.stopped.signal.aborted ? "the export was cancelled" : "the connection was lost";
    if (result?.type !== "done") throw new Error(`No file was saved: ${result?.message ?? cause}`);
    download(`${name}.${extension}`, await file);
    announce(`${name} was exported.`);
  }
  const body = [field("Format", format, "The dump is consistent, and the database keeps running."), progress];
  await dialog({ title: `Export ${name}`, body, submit: "Export", run });
}

export async function importDump(address, namespace, name) {
  const file = h("input", { type: "file", name: "file", required: true });
  const replace = h("input", { type: "checkbox", name: "replace" });
  const skip = textArea({ name: "skip", rows: 2, placeholder: "One per line, such as CREATE EXTENSION plv8" });
  const typed = nameConfirmation(name);
  typed.field.hidden = true;
  replace.onchange = () => {
    typed.field.hidden = !replace.checked;
  };
  const progress = h("div", { class: "stack" });

  async function run(form) {
    if (replace.checked) typed.check();
    const skipped = skip.value.split("\n").flatMap((each) => (each.trim() ? [["skip", each.trim()]] : []));
    const query = new URLSearchParams([["replace", String(replace.checked)], ...skipped]);
    const chosen = /** @type {FileList} */ (file.files)[0];
    const { point, ...result } = await upload(`${address}/import?${query}`, name, chosen, replace.checked, progress);
    const undo = point && undoButton(namespace, name, point);
    if (result.type === "done") return void showResult(name, result, undo);
    const error = explain(result);
    const advice = [result.adminSql && adminCommand(namespace, name, result.adminSql), result.mayHaveChanged && undo];
    const remedy = remedyOf(result);
    fill(progress, remedy && notice("bad", error.message), advice);
    if (form.isConnected) throw remedy || error;
    dialog({ title: `Import into ${name}`, body: [notice("bad", error.message), advice] });
  }

  const body = [
    field("Dump", file, "One file from pg_dump, mariadb-dump or mysqldump. It may be compressed with gzip or xz."),
    field("Replace everything in the database", replace),
    typed.field,
    h("details", h("summary", "Leave out statements"), field("Their first words", skip)),
    h("p", { class: "muted" }, "If a statement fails, or you close this tab before the end, nothing changes."),
    progress,
  ];
  await dialog({ title: `Import into ${name}`, body, submit: "Import", run });
}

/**
 * Resolves to the last message, with the restore `point`.
 * @returns {Promise<ApiObject>}
 */
async function upload(address, name, file, isReplacing, place) {
  const [transfer, chunks] = [new Transfer("import", place), new FileChunks(file)];
  let point = "";
  let hasBegun = false;
  const report = () => {
    const amount = `${bytes(chunks.offset)} of ${bytes(file.size)}`;
    fill(transfer.text, `${hasBegun ? `Importing into ${name}` : "Checking the dump"}: ${amount}`);
  };
  const handle = async ({ type, question, restorePoint }) => {
    if (type === "open") chunks.offset = 0;
    if (type === "importing") [point, hasBegun, chunks.offset] = [restorePoint, true, 0];
    if (type === "irreversible") transfer.cancel.hidden = true;
    if (type === "ask" && (await mayContinue(question))) return new Blob();
    const chunk = type === "read" ? chunks.next() : undefined;
    report();
    return chunk;
  };
  async function mayContinue(question) {
    const body = notice("warn", NO_POINT);
    const title = "Continue without a restore point?";
    if (question === "replace" || !isReplacing) return true; // the form has asked
    if (await dialog({ title, body, submit: "Continue", danger: true, run() {} })) return true;
    transfer.stopped.abort();
    return false;
  }
  report();
  const result = await transfer.run(address, handle).catch((error) => ({ message: error.message }));
  const isCancelled = transfer.stopped.signal.aborted;
  const message = isCancelled ? "the import was cancelled" : "the connection was lost";
  // The database commits only once it has the end of the file.
  return { ...(result ?? { message, isCancelled, mayHaveChanged: hasBegun && chunks.offset === file.size }), point };
}

/** @param {ApiObject} failed */
function explain({ message, isCancelled, mayHaveChanged, hint }) {
  if (mayHaveChanged && isCancelled)
    return new Error("The import is cancelled, and changes nothing, unless it was just finishing.");
  if (mayHaveChanged) return new Error(`The import was interrupted, and may have changed data: ${message}`);
  return new Error(`Nothing was changed: ${message}${hint ? `\nNext: ${hint}` : ""}`);
}

/** @param {ApiObject} failed */
function remedyOf({ needsReplace, skip }) {
  if (needsReplace) return fieldError("replace", "The database has contents. Select this to discard them.");
  return skip && fieldError("skip", `To import without the statement that failed, add: ${skip}`);
}

const adminCommand = (namespace, name, sql) =>
  command(`orchestr8 database shell ${quote(name)} -n ${namespace} --admin -- -c ${quote(sql)}`);

function undoButton(namespace, name, point) {
  const options = { verb: /** @type {RewindVerb} */ ("Undo"), request: { to: point, data: true } };
  const run = () => {
    button.closest("dialog")?.close();
    goBack({ namespace, kind: "deployment", name }, options);
  };
  const button = action("Undo the import", { run });
  return button;
}

function showResult(name, result, undo) {
  const { warnings, refusedSettings } = result;
  const refused =
    refusedSettings.length > 0 && `left out settings that need a superuser: ${refusedSettings.join(", ")}`;
  const all = [...warnings, refused].filter(Boolean).map((each) => notice("warn", `Warning: ${each}`));
  return dialog({
    title: `Imported into ${name}`,
    body: [notice("ok", "The dump was imported."), all, undo || h("p", NO_POINT)],
  });
}
