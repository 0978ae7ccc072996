// The refusals and notes of going back are written for the command line. This names the dashboard's controls instead.

import { errorText } from "../../lib/error_text.js";

const FROM_TRASH = "as an administrator, use Restore in the Trash on the Storage page, or run $1";

/** @type {[RegExp, string][]} The messages are in master/past/ and master/history/. */
const REWRITES = [
  [/\. To take it back too, add --include \S*[^\s.]/g, ""], // the dialog has a checkbox
  [/repeat these options if you need them: .*/, "check the application's form for settings that you still need"],
  [/use --at with a time/, "choose a time on the Timeline tab"],
  [/choose a time with --at(?: from `[^`]*`)?/, "choose a time on the Timeline tab"],
  [/omit --with-data to roll back only the pod template/, "choose only the version"],
  [/to use one anyway, add --to-revision N/, "to use one anyway, choose it on the Releases tab"],
  [/(To go back without the data): orchestr8 .*/, "$1, use Roll back and choose only the version"],
  [/see `orchestr8 rollback [^`]*`/, "see the Timeline tab"],
  [/see `orchestr8 history [^`]*`/, "see the deletions on the Timeline page"],
  [/use `orchestr8 rollback [^`]*`/, "use Roll back on the application's page"],
  [/(?:first )?run `orchestr8 revert ([^\s`]*)[^`]*`/, "restore $1 from the deletions on the Timeline page"],
  [/or first run: orchestr8 revert .*/, "or first restore those services from the deletions on the Timeline page"],
  [/returns with: orchestr8 revert namespace\/.*/, "returns when the namespace is restored there"],
  [/Remove it first: orchestr8 source remove .*/, "Remove it on the Sources page first"],
  [/Restore a backup or a file, as in `[^`]*`/, "An administrator can then restore a backup on the Storage page"],
  [/(?<=: )(orchestr8 volume restore .* --from \S+)$/, FROM_TRASH],
];

export const inDashboardWords = (message) =>
  REWRITES.reduce((text, [pattern, words]) => text.replace(pattern, words), errorText(message));
