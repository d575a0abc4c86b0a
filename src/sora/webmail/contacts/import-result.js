// What the readers of contact files return or throw.

import { addEntry } from "./cards.js";

/**
 * @typedef {object} ImportedContact
 * @property {object} card
 * @property {string[]} groups the names of its groups
 * @property {number} line where it begins in the file
 *
 * @typedef {object} ImportRemark What the user must know about a line; its text is `contacts.remark-KIND`.
 * @property {string} kind
 * @property {number} line
 * @property {string} [value]
 *
 * @typedef {object} TableColumn A column that has values.
 * @property {number} position
 * @property {string} heading
 * @property {string} sample its first value
 * @property {string} meaning see `MEANINGS` in csv-columns.js
 * @property {"" | "guessed" | "unknown"} doubt why the user should look at it
 *
 * @typedef {object} ImportResult
 * @property {ImportedContact[]} contacts
 * @property {ImportRemark[]} remarks
 * @property {string} [unclearDate] a date of the file that can be read in two ways
 * @property {boolean} [isEncodingAssumed]
 * @property {{columns: TableColumn[], hasHeadings: boolean}} [table] how a table was read
 * @property {string[]} [unknownNames] the properties of vCards that are kept without being understood
 */

/** A file that cannot be imported. The text for the user is `contacts.refused-KIND`. */
export class FileRefused extends Error {
  constructor(kind, line = 0) {
    super(line ? `${kind} in line ${line}` : kind);
    this.kind = kind;
    this.line = line;
  }
}

/** Return the names of groups without those that Google gives to all contacts. */
export function listGroupNames(names) {
  return names.map((name) => name.trim().replace(/^\* /, "")).filter((name) => name && !/^my ?contacts$/i.test(name));
}

/** Add a line to the note of a card: the place for all that has no property of its own. */
export function appendNote(card, text) {
  const note = Object.values(card.notes ?? {})[0];
  if (note) note.note += `\n${text}`;
  else addEntry(card, "notes", { note: text });
}

/** Add an address for mail to a card. A text that is no address goes to the note, and the result is false. */
export function addEmail(card, text, use) {
  const address = (/<([^<>]+)>$/.exec(text)?.[1] ?? text).replace(/^mailto:/i, "").trim();
  if (!/^[^\s@]+@[^\s@]+$/.test(address)) {
    appendNote(card, text);
    return false;
  }
  addEntry(card, "emails", { address, ...use });
  return true;
}
