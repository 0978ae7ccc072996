// Asks the user when a release would create a claim whose name has the data of a deleted claim.

import { dialog, field, notice } from "../../lib/ui.js";
import { select } from "../inputs.js";

/** Resolves to whether `refusal`, a Status, is about such data and the user has decided. `request` gets the answer. */
export async function askAboutEarlierData(request, refusal) {
  if (refusal?.reason !== "EarlierData") return false;
  const choice = select([
    ["restore", "Restore the data that is listed first"],
    ["ignore", "Start without this data"],
  ]);
  const body = [notice("warn", refusal.message), field("Earlier data", choice)];
  const run = () => {
    request.deletedData = choice.value;
  };
  return dialog({ title: "Restore the earlier data?", body, submit: "Continue", wide: true, run });
}
