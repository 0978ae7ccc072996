// Rewrites the API's errors, whose wording Kubernetes clients depend on, as sentences for the dashboard's users.

import KINDS from "./kinds.js";

const rule = (pattern, rewrite) => ({ pattern, rewrite });

/** The first rule that matches applies. */
const RULES = [
  rule(
    /^(?:(?<why>.*): )?\S+(?: "[^"]*")? is forbidden: User ".*?" cannot (?<verb>\w+) resource "(?<resource>[^"]*)" in API group "[^"]*" (?:in the namespace "(?<namespace>[^"]*)")?/s,
    ({ why, verb, resource, namespace }) => `${why ? `${sentence(why)} ` : ""}${denial(verb, resource, namespace)}`,
  ),
  rule(/User ".*?" cannot \w+ path "/s, () => "You do not have permission to do this. It needs a cluster-wide role."),
  rule(/^User ".*?" cannot [\w ]+ any resource/s, () => "You do not have a role that allows this."),
  rule(
    /^(?<resource>[\w./-]+) "(?<name>[^"]*)" is forbidden: it would grant permissions/s,
    () => "You cannot grant this role, because it has permissions that you do not have.",
  ),
  rule(
    /^(?<resource>[\w./-]+) "(?<name>[^"]*)" is forbidden: (?<why>.*)/s,
    (found) => `${subject(found)} was refused: ${found.why}`,
  ),
  rule(
    /^object is being deleted: (?<resource>[\w./-]+) "(?<name>[^"]*)" already exists$/s,
    (found) => `${subject(found)} is still being deleted. Try again when it is gone.`,
  ),
  rule(
    /^(?<resource>[\w./-]+) "(?<name>[^"]*)" already exists$/s,
    (found) => `${subject(found)} already exists. Choose another name.`,
  ),
  rule(
    /^(?<resource>[\w./-]+) "(?<name>[^"]*)" not found(?:$| in namespace )/s,
    (found) => `${subject(found)} does not exist, or has been deleted.`,
  ),
  rule(
    /^Operation cannot be fulfilled on (?<resource>[\w./-]+) "(?<name>[^"]*)"/s,
    (found) => `${subject(found)} has changed in the meantime, so nothing was saved. Check it and try again.`,
  ),
  rule(
    /^(?<resource>[\w./-]+) "(?<name>[^"]*)" is invalid: \[?(?<why>.*?)\]?$/s,
    (found) => `${subject(found)} is invalid: ${plain(found.why)}`,
  ),
];

/** Returns an error's message in plain words. A message that has none of the API's fixed forms is not changed. */
export function errorText(message) {
  for (const { pattern, rewrite } of RULES) {
    const found = pattern.exec(message);
    if (found) return rewrite(found.groups);
  }
  return plain(message);
}

/** Returns the sentence for a missing permission. */
export function denial(verb, resource, namespace) {
  return `You do not have permission to ${verb} ${resource}${namespace ? ` in namespace ${namespace}` : ""}.`;
}

/** Rewrites the messages of api/validation/ within a text. */
function plain(text) {
  return text
    .replace(/Invalid value: (?:("[^"]*"|[^:"]*): )?/g, (_, value) => (value ? `${value} is not valid: ` : ""))
    .replace(/Unsupported value: (.*?): supported values:/g, "$1 is not one of")
    .replace(/Required value(: )?/g, (_, more) => `a value is required${more ?? ""}`)
    .replace(/Duplicate value: ("[^"]*"|\S+)/g, "$1 is used twice")
    .replace(/Forbidden: /g, "")
    .replace(/a lowercase RFC 1123 subdomain must/g, "each part between dots must")
    .replace(/a (?:lowercase RFC 1123|DNS-1035) label must/g, "it must");
}

function subject({ resource, name }) {
  const [word] = resource.toLowerCase().split(/[./]/);
  const kind = Object.values(KINDS).find((each) => [each.plural, each.kind.toLowerCase()].includes(word))?.kind;
  return `${kind ?? capitalised(word.replace(/s$/, ""))} ${name}`.trim();
}

function sentence(text) {
  return `${capitalised(text)}.`;
}

function capitalised(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
