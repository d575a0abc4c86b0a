// Reads vCard 2.1, 3.0 and 4.0 (RFC 2426, RFC 6350) into cards, mostly as RFC 9555 maps them.

import { addEntry, ADDRESS_PARTS, isGroup, listKept, makeComponents, parseDate, parseUse } from "./cards.js";
import { readDate, readTitle, writeDate } from "./cards.js";
import { addEmail, appendNote, listGroupNames } from "./import-result.js";

/** The values of N, in their order. */
export const NAME_FIELDS = ["surname", "given", "given2", "title", "credential"];
/** Properties that describe the file, or that are read together with another one. */
const IGNORED = new Set(["VERSION", "PRODID", "REV", "X-ABLABEL", "X-ABUID", "X-ABADR"]);
const HEAD_MAX = 4_000; // characters of the name and the parameters of a property
const HEAD = /^(?:([\w-]+)\.)?([\w-]+)((?:;(?:"[^"]*"|[^":;])*)*):/;
const PHOTO_TYPES = { "/9j/": "jpeg", iVBO: "png", R0lG: "gif", UklG: "webp" };

/** Yield the unfolded lines of a text, each with the number of its first line. */
function* unfoldLines(text) {
  const lines = text.split("\n");
  for (let at = 0; at < lines.length; ) {
    const number = at + 1;
    const pieces = [lines[at++].trimStart()];
    const head = pieces[0].slice(0, HEAD_MAX).split(":", 1)[0];
    const isQuoted = /QUOTED-PRINTABLE/i.test(head);
    const isBase64 = /BASE64/i.test(head);
    for (; at < lines.length && !/^\s*(BEGIN|END):VCARD\s*$/i.test(lines[at]); at += 1) {
      if (isQuoted && pieces.at(-1).endsWith("=")) pieces.push(pieces.pop().slice(0, -1), lines[at]);
      else if (/^[ \t]/.test(lines[at])) pieces.push(lines[at].slice(1));
      // In version 2.1, base64 needs no indentation.
      else if (isBase64 && /^[\w+/=]+$/.test(lines[at])) pieces.push(lines[at]);
      else if (lines[at] || pieces.at(-1).endsWith("=")) break;
    }
    const line = pieces.join("").trimEnd();
    if (line) yield [line, number];
  }
}

/** Return a quoted-printable value as text. Letters that a program has left unquoted are decoded already. */
function decodeQuoted(value, charset, decode) {
  const toOctets = (piece, at) => (at % 2 ? [parseInt(piece.slice(1), 16)] : [...new TextEncoder().encode(piece)]);
  return value.replace(/[\0-\x7f]+/g, (run) => decode(Uint8Array.from(run.split(/(=[0-9A-F]{2})/i).flatMap(toOctets)), charset));
}

/** Return the property in a line, or null. */
function parseProperty(text, line, decode) {
  const [head, group = "", name, written] = HEAD.exec(text.slice(0, HEAD_MAX)) ?? [];
  if (!head) return null;
  const parameters = new Map();
  for (const parameter of written.match(/(?:"[^"]*"|[^;])+/g) ?? []) {
    // Version 2.1 may leave out "TYPE=" and "ENCODING=".
    const implied = /^(QUOTED-PRINTABLE|BASE64|8BIT)$/i.test(parameter) ? "encoding" : "type";
    const [, key = implied, value] = /^(?:([^=]*)=)?(.*)$/s.exec(parameter.replaceAll('"', ""));
    const known = parameters.get(key.toLowerCase());
    parameters.set(key.toLowerCase(), known ? `${known},${value}` : value);
  }
  let value = text.slice(head.length);
  if (/quoted/i.test(parameters.get("encoding") ?? "")) {
    value = decodeQuoted(value, parameters.get("charset") || undefined, decode).replace(/\r\n?/g, "\n");
    parameters.delete("encoding");
  }
  parameters.delete("charset");
  return { group: group.toLowerCase(), name: name.toUpperCase(), parameters, value, line };
}

function unescapeText(text) {
  return text.replace(/\\([nN\\,;:"])/g, (_, sign) => (/n/i.test(sign) ? "\n" : sign)).trim();
}

/** Return the values between separators that are not escaped. */
function splitValues(text, separator) {
  const values = [""];
  for (const piece of text.split(/(\\.|[;,])/)) {
    if (piece === separator) values.push("");
    else values[values.length - 1] += piece;
  }
  return values.map(unescapeText);
}

function readComponents(value, kinds) {
  const values = splitValues(value, ";");
  // A semicolon that should have been escaped makes more values than there are kinds.
  const read = (at) => (at < kinds.length - 1 ? values[at] : values.slice(at).filter(Boolean).join(" "));
  return makeComponents(Object.fromEntries(kinds.map((kind, at) => [kind, read(at)])));
}

/** Return what a property is for. `label` is what Apple and Google write beside it. */
function readUseOf({ name, parameters }, label = "") {
  const types = parameters.get("type") ?? "";
  const word = label.replace(/^_\$!<(.*)>!\$_$/, "$1").replace(/^\*\s*/, "");
  const pref = /\bpref\b/i.test(types) ? 1 : parseInt(parameters.get("pref"), 10);
  return {
    ...parseUse(`${types} ${word}`, name === "TEL"),
    ...(word && !/^(home|work|mobile|other|homepage)$/i.test(word) ? { label: word } : {}),
    ...(pref >= 1 && pref <= 100 ? { pref } : {}),
  };
}

function readPhotoUri({ parameters, value }) {
  if (!parameters.has("encoding")) return unescapeText(value);
  const data = value.replace(/\s/g, "");
  return `data:image/${PHOTO_TYPES[data.slice(0, 4)] ?? "jpeg"};base64,${data}`;
}

/** Return an id without the prefix that only some programs write, so that groups find their members. */
function normalizeUid(text) {
  const uid = text.replace(/^urn:uuid:/i, "");
  return /^[0-9a-f-]{36}$/i.test(uid) ? `urn:uuid:${uid.toLowerCase()}` : uid;
}

/** Put a property into a contact. Returns the kind of a remark if its value is wrong. */
function addProperty(contact, property, use) {
  const { card } = contact;
  const { name, value } = property;
  const text = unescapeText(value);
  // Outlook, Evolution, Apple, Google and Android each have a name of their own for it.
  const android = name === "X-ANDROID-CUSTOM" && /^vnd\.android\.cursor\.item\/contact_event;([^;]+);1;/.exec(value)?.[1];
  const isWedding = /^X-(\w+-)?ANNIVERSARY$/.test(name) || (name === "X-ABDATE" && /^anniversary$/i.test(use.label));
  if (android || isWedding) return addProperty(contact, { ...property, name: "ANNIVERSARY", value: android || value }, use);
  const isRepeated = (name === "FN" && card.name?.full && card.name.full !== text) || (name === "N" && card.name?.components);
  switch (isRepeated ? "" : name.replace(/^X-ADDRESSBOOKSERVER-/, "")) {
    case "FN":
      card.name = { full: text, ...card.name };
      break;
    case "N": {
      const components = readComponents(value, NAME_FIELDS);
      if (components.length) card.name = { components, ...card.name };
      break;
    }
    case "UID":
      card.uid = normalizeUid(text);
      break;
    case "KIND":
      card.kind = text.toLowerCase();
      break;
    case "MEMBER":
      (card.members ??= Object.create(null))[normalizeUid(text)] = true;
      break;
    case "CATEGORIES":
      contact.groups = contact.groups.concat(listGroupNames(splitValues(value, ",")));
      break;
    case "NICKNAME":
      for (const one of splitValues(value, ",").filter(Boolean)) addEntry(card, "nicknames", { name: one });
      break;
    case "EMAIL":
      return addEmail(card, text, use) ? "" : "address";
    case "TEL":
      addEntry(card, "phones", { number: text.replace(/^tel:/i, ""), ...use });
      break;
    case "ADR": {
      const components = readComponents(value, ADDRESS_PARTS);
      const full = unescapeText(property.parameters.get("label") ?? "").replaceAll("^n", "\n");
      if (components.length || full) addEntry(card, "addresses", { ...(components.length ? { components } : { full }), ...use });
      break;
    }
    case "LABEL":
      addEntry(card, "addresses", { full: text, ...use });
      break;
    case "ORG": {
      const [company, ...rest] = splitValues(value, ";");
      const units = rest.filter(Boolean).map((unit) => ({ name: unit }));
      const entry = { ...(company ? { name: company } : {}), ...(units.length ? { units } : {}) };
      if (company || units.length) addEntry(card, "organizations", entry);
      break;
    }
    case "TITLE":
    case "ROLE":
      addEntry(card, "titles", { name: text, kind: name.toLowerCase() });
      break;
    case "URL":
      addEntry(card, "links", { uri: text, ...use });
      break;
    case "NOTE":
      appendNote(card, text);
      break;
    case "PHOTO":
      addEntry(card, "media", { kind: "photo", uri: readPhotoUri(property) });
      break;
    case "BDAY":
    case "ANNIVERSARY": {
      const date = parseDate(text);
      const kind = name === "BDAY" ? "birth" : "wedding";
      if (!date) appendNote(card, `${name}: ${text}`);
      else if (writeDate(readDate(card, kind)) !== writeDate(date)) addEntry(card, "anniversaries", { kind, date });
      return date ? "" : "date";
    }
    default: {
      // All else is kept for the export (RFC 9555 2.15.1).
      const parameters = Object.fromEntries(property.parameters);
      if (use.label) parameters["x-label"] = use.label;
      (card.vCardProps ??= []).push([name.toLowerCase(), parameters, "unknown", value]);
    }
  }
  return "";
}

function addContact(result, properties, line) {
  const contact = { card: {}, groups: [], line };
  const labels = new Map(properties.filter((one) => one.group && one.name === "X-ABLABEL").map((one) => [one.group, one.value]));
  const readContext = (property) => Object.keys(readUseOf(property).contexts ?? {}).join();
  const places = new Set(properties.filter((one) => one.name === "ADR" && /[^;\s]/.test(one.value)).map(readContext));
  const isOld = properties.some((one) => one.name === "VERSION" && one.value.trim() === "2.1");
  for (const property of properties) {
    if (IGNORED.has(property.name) || !unescapeText(property.value)) continue;
    // A label usually repeats a postal address.
    if (property.name === "LABEL" && places.size && (places.has(readContext(property)) || !readContext(property))) continue;
    // Version 2.1 escapes only semicolons, so "C:\new" has no line break.
    if (isOld) property.value = property.value.replace(/\\(?![;,])/g, "\\\\");
    const kind = addProperty(contact, property, readUseOf(property, unescapeText(labels.get(property.group) ?? "")));
    if (kind) result.remarks.push({ kind, line: property.line, value: property.value });
  }
  if (!isGroup(contact.card)) delete contact.card.members;
  if (readTitle(contact.card)) result.contacts.push(contact);
  else result.remarks.push({ kind: "nameless", line });
}

/**
 * Return the contacts of a text whose lines end with LF.
 * @param {string} text
 * @param {(octets: Uint8Array, charset?: string) => string} decode for quoted-printable values
 * @returns {import("./import-result.js").ImportResult}
 */
export function readVcards(text, decode) {
  const result = { contacts: [], remarks: [] };
  let open = null;
  const close = (isComplete) => {
    if (!open) return;
    if (!isComplete) result.remarks.push({ kind: "unfinished", line: open.line });
    addContact(result, open.properties, open.line);
    open = null;
  };
  // A file that was appended to another one may begin in its last line.
  for (const [written, line] of unfoldLines(text.replace(/^(END:VCARD)(?=BEGIN:)/gim, "$1\n"))) {
    if (/^BEGIN:VCARD$/i.test(written)) {
      close(false);
      open = { properties: [], line };
    } else if (/^END:VCARD$/i.test(written)) close(true);
    else {
      const property = open && parseProperty(written, line, decode);
      if (property) open.properties.push(property);
      else result.remarks.push({ kind: "line", line, value: written });
    }
  }
  close(false);
  const kept = result.contacts.flatMap(({ card }) => listKept(card).map(([name]) => name.toUpperCase()));
  return { ...result, unknownNames: [...new Set(kept)] };
}
