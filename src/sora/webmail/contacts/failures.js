// Tells the user why the address book could not be changed.

import { describeFailure } from "../mail/changes.js";
import { notify } from "../notices.js";
import { t } from "../texts/texts.js";

/** Return the reason for an error in the user's words. */
export function describeContactFailure(error) {
  if (error.type === "overQuota") return t("contacts.full");
  return error.type === "tooLarge" ? t("contacts.too-large") : describeFailure(error);
}

/** Do something with the address book, and show a notice if it fails. Returns whether it was done. */
export async function attemptChange(act) {
  try {
    await act();
    return true;
  } catch (error) {
    notify({ text: describeContactFailure(error) });
    return false;
  }
}
