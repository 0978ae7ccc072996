// The form's words for the fields of a spec, and for the advice that the leader words for the command line.

/** The label of each field, and the option of `deploy` that sets it. The review lists them in this order. */
export const FIELDS = [
  ["source.image", "Image", "image"],
  ["source.git.url", "Repository"],
  ["source.git.branch", "Branch", "branch"],
  ["source.git.path", "Directory", "path"],
  ["source.git.everySeconds", "Look for commits every"],
  ["source.git.secret", "Existing login", "secret"],
  ["source.build.dockerfile", "Dockerfile", "dockerfile"],
  ["source.build.target", "Stage", "target"],
  ["source.build.secrets", "Build secrets", "build-secret"],
  ["source.compose.files", "Compose files", "file"],
  ["source.compose.profiles", "Compose profiles", "profile"],
  ["source.compose.allow", "Also allow", "allow"],
  ["source.compose.service", "Compose service", "service"],
  ["hosts", "Domains", "host"],
  ["redirects", "Redirects", "redirect"],
  ["port", "Port", "port"],
  ["healthPath", "Health path", "health-path"],
  ["envFrom", "Existing Secrets", "env-from"],
  ["databases", "Databases", "database"],
  ["volumes", "Volumes", "volume"],
  ["workers", "Workers"],
  ["cronJobs", "Cron jobs"],
  ["replicas", "Pods", "replicas"],
  ["memory", "Memory", "memory"],
  ["cpu", "CPU cores", "cpu"],
  ["ephemeralPaths", "Paths without a volume", "ephemeral-path"],
  ["releaseCommand", "Release command", "release-command"],
  ["rehearse", "Rehearse each release", "rehearse"],
  ["rehearsePaths", "Pages to rehearse", "rehearse-path"],
  ["calls", "Neighbours to copy too", "calls"],
  ["sleepAfter", "Sleep after", "sleep-after"],
  ["previews.branches", "Previews", "previews"],
  ["previews.limit", "Previews at most", "max-previews"],
  ["updates.everySeconds", "Look for new images every", "every"],
  ["updates.minAgeSeconds", "Wait before releasing one", "min-age"],
  ["updates.watchSeconds", "Watch each release for", "watch"],
].map(([path, label, option]) => ({ path, label, option }));

const LABELS = new Map([
  ...FIELDS.map(({ option, label }) => /** @type {[string, string]} */ ([option, label])),
  ["name", "Name"],
  ["env-file", "Paste a .env file"],
  ["storage-class", "Storage class"],
  ["build-arg", "Build arguments"],
  ["again", "Release the newest version again"],
  ["no-rehearse", "Rehearse each release"],
  ["ignore-rehearsal", "Rehearse each release"],
]);
const OPTION = /(?:\b(add|pass) )?`?(?<![\w-])--([a-z][a-z-]+)(?: (?:[A-Z=/]{2,}|''|[\w-]*:?\/[^\s`,]*[^\s`,.]))?`?/g;
const REWORDED = /** @type {[RegExp, string][]} */ ([
  [/ with -n\b/, ""],
  [/, or add `EXPOSE \d+` if that port opens later/, ""],
  [/(?<=cannot get the image \S+: ).*manifest unknown.*/, "the registry has no such tag"],
  [/^operation \S+ was cancelled/, "it was cancelled"],
]);
const COMMAND = /(^|[\s`])orchestr8 [a-z]/;
// Any other first word may be a name, which must keep its case.
const FIRST_WORD = /^(the|this|there|it|no|nothing|cannot|must|you|check|choose|deploy|fix|specify|use|paste|line) /;

/** Returns the text without commands, and with the form's fields in place of the options of `deploy`. */
export function inFormWords(text) {
  const result = REWORDED.reduce((each, [pattern, words]) => each.replace(pattern, words), text)
    .split(/(?<=\.) (?=[A-Z])/)
    .map(withoutCommand)
    .filter(Boolean)
    .join(" ")
    .replace(OPTION, (all, verb, option) =>
      LABELS.has(option) ? `${verb ? "use " : ""}"${LABELS.get(option)}"` : all,
    );
  return result.replace(FIRST_WORD, (word) => word[0].toUpperCase() + word.slice(1));
}

/** Drops the clause with the command and all that follows. A sentence that begins with "To" or "For" only introduces it. */
function withoutCommand(sentence) {
  const clauses = sentence.split(/(?=[:;] |, or )/);
  const first = clauses.findIndex((each) => COMMAND.test(each));
  if (first < 0) return sentence;
  const kept = /^(to|for) /i.test(sentence) ? "" : clauses.slice(0, first).join("");
  return kept && sentence.endsWith(".") ? `${kept}.` : kept;
}

/** Returns an error whose causes are in the form's words. Advice to use one option puts it beside that field. */
export function asFormError(error) {
  const given = error.body?.details?.causes ?? [];
  const hint = given.find(({ field }) => field === "hint")?.message;
  const message = [error.message, hint]
    .map((each) => inFormWords(each ?? ""))
    .filter(Boolean)
    .join(". ");
  const fieldOf = (text) => FIELDS.find(({ option }) => [...text.matchAll(OPTION)].some((each) => each[2] === option));
  const named = (cause) => {
    const other = cause.field === "composeFile" && fieldOf(cause.message);
    return { field: other ? `spec.${other.path}` : cause.field, message: inFormWords(cause.message) };
  };
  const advised = fieldOf(`${error.message} ${hint}`);
  const causes = given.filter(({ field }) => field !== "hint").map(named);
  if (!causes.length && advised) causes.push({ field: `spec.${advised.path}`, message });
  return Object.assign(new Error(message), { status: error.status, body: { details: { causes } } });
}
