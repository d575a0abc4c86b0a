// Writes cards as vCard 3.0 (RFC 2426), the version that all address books read.

import { ADDRESS_PARTS, listEntries, listKept, readDate, readPart, readPhoto, readStreet } from "./cards.js";
import { readTitle, writeDate } from "./cards.js";
import { NAME_FIELDS } from "./vcard-reading.js";

const LINE_MAX = 75; // octets
/** The components that vCard 3.0 has no place for, by the one with which they are written. */
const JOINED = { surname: ["surname2"], credential: ["generation"], apartment: ["landmark", "subdistrict", "district"] };
const TYPES = { work: "WORK", private: "HOME", mobile: "CELL", fax: "FAX" };

function escapeText(text) {
  return text.replace(/[\\,;]/g, "\\$&").replace(/\r\n?|\n/g, "\\n");
}

function joinValues(values, separator = ";") {
  return values.map(escapeText).join(separator);
}

/** Return a line in pieces that do not cut a character. */
function foldLine(line) {
  const pieces = [""];
  let size = 0;
  for (const character of line.replace(/\r\n?|\n/g, "\\n")) {
    const code = character.codePointAt(0);
    const octets = code < 0x80 ? 1 : code < 0x800 ? 2 : code < 0x10000 ? 3 : 4;
    if (size + octets > LINE_MAX) {
      pieces.push(" ");
      size = 1;
    }
    pieces[pieces.length - 1] += character;
    size += octets;
  }
  return `${pieces.join("\r\n")}\r\n`;
}

function writeTypes(entry) {
  const types = Object.keys(TYPES).filter((use) => entry.contexts?.[use] || entry.features?.[use]).map((use) => TYPES[use]);
  if (entry.pref === 1) types.push("PREF");
  return types.length ? `;TYPE=${types.join()}` : "";
}

function readJoinedPart(owner, kind) {
  return readPart(owner, kind, ...(JOINED[kind] ?? []));
}

function writeAddress(address) {
  if (!address.components) return joinValues(["", "", address.full ?? "", "", "", "", ""]);
  return joinValues(ADDRESS_PARTS.map((kind) => (kind === "name" ? readStreet(address) : readJoinedPart(address, kind))));
}

/** Return the lines of a card between BEGIN and END. */
function listLines(card, groups) {
  const lines = ["VERSION:3.0", `UID:${escapeText(card.uid)}`, `FN:${escapeText(readTitle(card))}`];
  const add = (head, value, label) => {
    const group = label ? `item${lines.length}.` : "";
    if (value) lines.push(`${group}${head}:${value}`);
    if (value && label) lines.push(`${group}X-ABLabel:${escapeText(label)}`);
  };
  const addEach = (property, name, write) => {
    for (const entry of listEntries(card, property)) add(name + writeTypes(entry), write(entry), entry.label);
  };
  add("N", joinValues(NAME_FIELDS.map((kind) => readJoinedPart(card.name, kind))));
  if (card.kind !== "individual") add("X-ADDRESSBOOKSERVER-KIND", escapeText(card.kind ?? ""));
  addEach("nicknames", "NICKNAME", (one) => escapeText(one.name));
  addEach("organizations", "ORG", (one) => joinValues([one.name ?? "", ...(one.units ?? []).map((unit) => unit.name)]));
  for (const { kind, name } of listEntries(card, "titles")) add(kind === "role" ? "ROLE" : "TITLE", escapeText(name));
  addEach("emails", "EMAIL", (one) => escapeText(one.address));
  addEach("phones", "TEL", (one) => escapeText(one.number));
  addEach("addresses", "ADR", writeAddress);
  addEach("links", "URL", (one) => one.uri);
  addEach("onlineServices", "IMPP", (one) => one.uri);
  addEach("notes", "NOTE", (one) => escapeText(one.note));
  add("BDAY", writeDate(readDate(card, "birth")));
  add("ANNIVERSARY", writeDate(readDate(card, "wedding")));
  add("CATEGORIES", joinValues(groups, ","));
  const [, type, data] = /^data:image\/(\w+);base64,(.*)/.exec(readPhoto(card) ?? "") ?? [];
  if (data) add(`PHOTO;ENCODING=b;TYPE=${type.toUpperCase()}`, data);
  else add("PHOTO;VALUE=uri", listEntries(card, "media").find((one) => one.kind === "photo")?.uri);
  for (const [name, parameters, , value] of listKept(card)) {
    if (!/^(?!(begin|end|version)$)[\w-]+$/i.test(name) || typeof value !== "string") continue;
    const { "x-label": label, group, ...rest } = parameters ?? {};
    const written = Object.entries(rest).filter(([key]) => /^[\w-]+$/.test(key)).map(([key, given]) => {
      const text = String(given).replaceAll('"', "'");
      return `;${key.toUpperCase()}=${/[;:]/.test(text) ? `"${text}"` : text}`;
    });
    add(name.toUpperCase() + written.join(""), value, label && String(label));
  }
  return lines;
}

/** Return a file with contacts. @param {{card: object, groups: string[]}[]} contacts */
export function writeVcards(contacts) {
  return contacts.flatMap(({ card, groups }) => ["BEGIN:VCARD", ...listLines(card, groups), "END:VCARD"].map(foldLine)).join("");
}
