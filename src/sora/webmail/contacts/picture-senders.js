// The senders whose pictures from the internet are always shown. They are the addresses of one card on the server.

import { t } from "../texts/texts.js";
import { SETTINGS_UIDS, SettingsCard } from "./settings-card.js";

const card = new SettingsCard(SETTINGS_UIDS.pictureSenders, "emails", () => t("contacts.picture-senders"));

/** Return the addresses, in small letters. The first call asks the server, and the page is drawn again after that. */
export function listPictureSenders() {
  if (!card.readings) card.read().catch(() => {});
  return Object.values(card.entries).map((one) => one.address.toLowerCase());
}

/** Always show the pictures of a sender, or no longer. */
export function setPictureSender(address, isShown) {
  const wanted = address.toLowerCase();
  return card.change((emails) => {
    const known = Object.keys(emails).filter((key) => emails[key].address.toLowerCase() === wanted);
    const added = isShown ? { [`k${crypto.getRandomValues(new Uint32Array(2)).join("-")}`]: { address: wanted } } : {};
    return { ...Object.fromEntries(known.map((key) => [key, null])), ...added };
  });
}
