// Completes addresses from the contacts, from people whom the user has written to or heard from, and from colleagues.

import { loadModule } from "../modules.js";
import { call, capability, from } from "../jmap/connection.js";
import { isOwnAddress } from "../mail/identities.js";
import { findRole } from "../mail/mailboxes.js";

const SENT_MAX = 1_000; // messages that are looked at
const RECEIVED_MAX = 500;
const SHOWN_MAX = 6;
const SOUGHT_MAX = 100; // characters that the server takes
const PAUSE = 120; // milliseconds without typing before the server is asked
/** Somebody to whom the user has written counts more than somebody who has written. */
const WEIGHTS = { to: 3, cc: 2, bcc: 3, from: 1 };

/** @typedef {{name: string | null, email: string, weight: number, words: string[]}} Person */

/** @type {Promise<Person[]> | null} */
let people = null;

/** Return the people in the newest messages of a mailbox. */
async function readPeople(role, properties, limit) {
  const mailbox = findRole(role);
  if (!mailbox) return [];
  const [, answer] = await call(
    ["Email/query", { filter: { inMailbox: mailbox.id }, sort: [{ property: "receivedAt", isAscending: false }], limit }],
    ["Email/get", { "#ids": from(0, "/ids"), properties }],
  );
  return answer.list.flatMap((email) =>
    properties.flatMap((property) => (email[property] ?? []).map((one) => ({ ...one, weight: WEIGHTS[property] }))),
  );
}

async function loadPeople() {
  const found = await Promise.all([
    readPeople("sent", ["to", "cc", "bcc"], SENT_MAX),
    readPeople("inbox", ["from"], RECEIVED_MAX),
  ]);
  return rankPeople(found.flat());
}

/** Return each address once with the sum of its weights, the most frequent first. */
async function rankPeople(found) {
  const { foldText } = await loadModule("contacts/cards.js");
  /** @type {Map<string, Person>} */
  const known = new Map();
  for (const { name, email, weight } of found) {
    if (isOwnAddress({ email }) || /no-?reply/i.test(email)) continue;
    const key = email.toLowerCase();
    const before = known.get(key);
    const shown = before?.name ?? name;
    // "Jean-Pierre" is one word, and also two.
    const text = foldText(`${shown ?? ""} ${key}`);
    const words = [foldText(key), ...text.split(/[\s"(),@]+/), ...text.split(/[\s"'(),.@_-]+/)];
    known.set(key, { name: shown, email, weight: (before?.weight ?? 0) + weight, words });
  }
  return [...known.values()].sort((a, b) => b.weight - a.weight);
}

/** Suggest the recipients of a message that was just sent from now on. */
export function rememberRecipients(recipients) {
  people &&= people.then((known) => rankPeople([...known, ...recipients.map((one) => ({ ...one, weight: WEIGHTS.to }))]));
}

async function findInPastMail(text) {
  people ??= loadPeople();
  try {
    const [known, { foldText }] = await Promise.all([people, loadModule("contacts/cards.js")]);
    const wanted = foldText(text).split(/[\s,]+/).filter(Boolean);
    return known.filter((person) => wanted.every((part) => person.words.some((word) => word.startsWith(part))));
  } catch {
    people = null;
    return [];
  }
}

async function findInContacts(text) {
  try {
    return await (await loadModule("contacts/completion.js")).findContacts(text);
  } catch {
    return { people: [], groups: [] };
  }
}

/**
 * Return people whose name or address has words that begin with those of a text: contacts first, the most frequent first.
 * With `withGroups`, groups come before them; they have `members` and an empty `email`.
 */
export async function findPeople(text, { withGroups = false } = {}) {
  if (!text.trim()) return [];
  const [past, contacts] = await Promise.all([findInPastMail(text), findInContacts(text)]);
  const weights = new Map(past.map((one) => [one.email.toLowerCase(), one.weight]));
  const weigh = (person) => weights.get(person.email.toLowerCase()) ?? 0;
  const seen = new Set();
  const isFirst = ({ email }) => !seen.has(email.toLowerCase()) && seen.add(email.toLowerCase());
  const found = [...contacts.people.sort((a, b) => weigh(b) - weigh(a)), ...past].filter(isFirst);
  return [...(withGroups ? contacts.groups.slice(0, SHOWN_MAX / 2) : []), ...found].slice(0, SHOWN_MAX);
}

/**
 * Return what `findPeople` has found for a text, followed by colleagues if there is room. Those keep their places.
 * @param {string} text
 * @param {{name: string | null, email: string}[]} found
 * @param {() => boolean} isStillTyped
 */
export async function addColleagues(text, found, isStillTyped) {
  const isOffered = capability("urn:sora:params:jmap:account").maySearchColleagues;
  if (!isOffered || !text.trim() || text.length > SOUGHT_MAX || found.length >= SHOWN_MAX) return found;
  await new Promise((resolve) => setTimeout(resolve, PAUSE));
  if (!isStillTyped()) return found;
  try {
    const [answer] = await call(["Colleague/search", { text }]);
    const known = new Set(found.map((one) => one.email.toLowerCase()));
    return [...found, ...answer.list.filter((one) => !known.has(one.email))].slice(0, SHOWN_MAX);
  } catch {
    return found;
  }
}
