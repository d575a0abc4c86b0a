// Saves all contacts as a file.

import { saveFile } from "../download.js";
import { fetchCards, listGroupsOf, listPeople, refreshCards } from "./address-book.js";
import { readName } from "./cards.js";
import { writeGoogleTable, writeOutlookTable, writeSpreadsheetTable } from "./csv-writing.js";
import { writeVcards } from "./vcard-writing.js";

const FORMATS = {
  vcard: { write: writeVcards, name: "contacts.vcf", type: "text/vcard" },
  google: { write: writeGoogleTable, name: "contacts-google.csv", type: "text/csv" },
  outlook: { write: writeOutlookTable, name: "contacts-outlook.csv", type: "text/csv" },
  spreadsheet: { write: writeSpreadsheetTable, name: "contacts.csv", type: "text/csv" },
};

/** Let the browser save the contacts. @param {keyof typeof FORMATS} format */
export async function exportContacts(format) {
  const { write, name, type } = FORMATS[format];
  await refreshCards();
  const cards = await fetchCards(listPeople().map((card) => card.id));
  const text = write(cards.map((card) => ({ card, groups: listGroupsOf(card).map(readName) })));
  saveFile(new Blob([text], { type }), name);
}
