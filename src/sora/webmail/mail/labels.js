// Labels. On a message, a label is a keyword, which IMAP programs and colleagues see, too. The user's list of labels, with
// their names and colours, is a card on the server. A keyword that is not in the list is shown by its own letters.

import { SETTINGS_UIDS, SettingsCard } from "../contacts/settings-card.js";
import { state } from "../store.js";
import { locale, t } from "../texts/texts.js";

/** @typedef {{keyword: string, name: string, hue: number}} Label */

export const HUES = [25, 65, 100, 150, 200, 255, 305, 350];
export const LABEL_NAME_MAX = 40; // characters
const KEYWORD_MAX = 90; // characters, which leaves room for a number
/** The keywords that programs use among themselves, and the names that every object has. */
const INTERNAL = /^(\$|invitation-|(non|not)?junk(recorded)?$|(forwarded|redirected|old|constructor|__proto__)$)/;
const ESCAPED = /[^!-~]|[=()[\]{}%*"\\<>;&]/;
/** Thunderbird's five labels. */
const STANDARD = /^\$label([1-5])$/;

const card = new SettingsCard(SETTINGS_UIDS.labels, "sora:labels", () => t("labels.title"));

export function loadLabels() {
  return card.read();
}

/** Load the labels unless they are known. */
export async function waitForLabels() {
  if (!card.shownReading) await card.read();
}

export function isLabel(keyword) {
  return STANDARD.test(keyword) || !INTERNAL.test(keyword);
}

/** Return the keyword for a name, as Thunderbird makes it for a tag: "Büro Plan" is `b=c3=bcro=20plan`. */
function encodeName(name) {
  const escape = (letter) => [...new TextEncoder().encode(letter)].map((one) => `=${one.toString(16).padStart(2, "0")}`).join("");
  let keyword = "";
  for (const letter of name.normalize()) {
    const written = ESCAPED.test(letter) ? escape(letter) : letter.toLowerCase();
    if (keyword.length + written.length > KEYWORD_MAX) break;
    keyword += written;
  }
  return isLabel(keyword) ? keyword : `_${keyword}`;
}

function decodeKeyword(keyword) {
  const [, number] = STANDARD.exec(keyword) ?? [];
  if (number) return t(`standard-label.${number}`);
  try {
    return decodeURIComponent(keyword.replaceAll("=", "%")).replaceAll("_", " ").trim() || keyword;
  } catch {
    return keyword;
  }
}

/** Return the label that a keyword stands for. @returns {Label} */
export function describeKeyword(keyword) {
  const { name, hue } = (Object.hasOwn(card.entries, keyword) && card.entries[keyword]) || {};
  const sum = [...keyword].reduce((all, letter) => all + letter.charCodeAt(0), 0);
  return { keyword, name: String(name || decodeKeyword(keyword)), hue: HUES.includes(hue) ? hue : HUES[sum % HUES.length] };
}

function sortLabels(keywords) {
  return [...new Set(keywords)].filter(isLabel).map(describeKeyword).sort((a, b) => a.name.localeCompare(b.name, locale));
}

/** Return the user's labels by their names, with those that some Emails have. */
export function listLabels(emails = []) {
  return sortLabels([...Object.keys(card.entries), ...emails.flatMap((email) => Object.keys(email.keywords))]);
}

/** Return the labels that at least one of some Emails has. */
export function listLabelsOf(emails) {
  return sortLabels(emails.flatMap((email) => Object.keys(email.keywords)));
}

/** Return the label with a name; undefined if the user has none. */
export function findLabel(name) {
  return listLabels().find((one) => one.name.toLowerCase() === name.toLowerCase());
}

/** Return the keyword for a name that is not in the list. Messages may have it in an older form, with `_` for a space. */
function chooseKeyword(name) {
  const keyword = encodeName(name);
  if (isKnownKeyword(keyword)) return keyword;
  const seen = new Set([...state.emails.values()].flatMap((email) => Object.keys(email.keywords ?? {})));
  const hasName = (one) => !INTERNAL.test(one) && describeKeyword(one).name.toLowerCase() === name.toLowerCase();
  return [...seen].find(hasName) ?? keyword;
}

/** Return the keyword that `label:NAME` searches for. The name may also be a keyword. */
export function findKeyword(name) {
  const isKeyword = /^[^\0- \x7f-\uffff(){%*"\\\]]{1,100}$/.test(name) && /[=$]/.test(name);
  const standard = [1, 2, 3, 4, 5].map((number) => `$label${number}`).find((one) => decodeKeyword(one) === name);
  return findLabel(name)?.keyword ?? (isKeyword ? name.toLowerCase() : (standard ?? chooseKeyword(name)));
}

/** Whether a keyword is one of the user's labels or of Thunderbird's, or the page has read a message that has it. */
export function isKnownKeyword(keyword) {
  const sets = [card.entries, ...[...state.emails.values()].map((email) => email.keywords ?? {})];
  return STANDARD.test(keyword) || sets.some((keywords) => Object.hasOwn(keywords, keyword));
}

/** Return the search for the messages with a label. @param {Label} label */
export function writeLabelSearch({ keyword, name }) {
  const value = /["“”„«»「」]/.test(name) || findKeyword(name) !== keyword ? keyword : name;
  return `label:${/[\s()]/.test(value) ? `"${value}"` : value}`;
}

/** Return the label with a name, which is added to the list if it is not there. @returns {Promise<Label>} */
export async function provideLabel(name, hue = 0) {
  await card.change((entries) => {
    if (findLabel(name)) return {};
    // A label that was renamed keeps its keyword.
    let keyword = chooseKeyword(name);
    for (let number = 2; Object.hasOwn(entries, keyword); number += 1) keyword = `${encodeName(name)}_${number}`;
    return { [keyword]: { name, hue: hue || HUES[(Object.keys(entries).length * 3 + 5) % HUES.length] } };
  });
  return findLabel(name);
}

/** Store the name and the colour of a label; with null, take it out of the list. */
export function storeLabel(keyword, entry) {
  return card.change(() => ({ [keyword]: entry }));
}
