// Asks the user when a release would create a claim whose name has the data of a deleted claim.

import { dialog, field, notice } from "../../lib/ui.js";
import { select } from "../inputs.js";
import { inFormWords } from "./words.js";

export const isAboutEarlierData = (refusal) => refusal?.reason === "EarlierData";

/** Resolves to "restore" or "ignore", or to "" if the user does not decide. */
export async function askAboutEarlierData(refusal) {
  const choice = select([
    ["restore", "Restore the data that is listed first"],
    ["ignore", "Start without this data"],
  ]);
  const body = [notice("warn", inFormWords(refusal.message)), field("Earlier data", choice)];
  const options = { title: "Restore the earlier data?", body, submit: "Continue", wide: true, run: () => {} };
  return (await dialog(options)) ? choice.value : "";
}

/** Resolves to the result of `send()`. If that raises the question, it is repeated with the answer in `request`. */
export async function withEarlierDataQuestion(request, send) {
  try {
    return await send();
  } catch (error) {
    const answer = isAboutEarlierData(error.body) && (await askAboutEarlierData(error.body));
    if (!answer) throw error;
    request.deletedData = answer;
    return send();
  }
}
