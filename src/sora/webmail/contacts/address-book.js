// The user's contacts and groups, kept in step with the server (RFC 9610). All address books appear as one.

import { call, capability, changeObjects, MethodError } from "../jmap/connection.js";
import { onNews } from "../mail/news.js";
import { changed } from "../store.js";
import { locale } from "../texts/texts.js";
import { foldText, isGroup, listAddresses, listEntries, readCompany, readName } from "./cards.js";
import { readPlainTitle, writePostalAddress } from "./cards.js";
import { SETTINGS_UIDS } from "./settings-card.js";

const LISTED = ["uid", "kind", "name", "nicknames", "organizations", "emails", "phones", "addresses", "titles", "members"];
const BATCH = 500; // cards in one call, which each server accepts
const BATCH_VALUES = 30_000;
const BATCH_CHARACTERS = 300_000;

/** The cards by their ids, with the properties in `LISTED`. A card that changes is replaced by another object. */
const cards = new Map();
/** The state of the server that the cards have; null: they were not read yet. */
let cardState = null;
/** The reading that runs or ran last. */
let reading = Promise.resolve();
/** What follows from the cards; null after a change. */
let index = null;
const [searchTexts, furtherTexts] = [new WeakMap(), new WeakMap()];

onNews((states) => {
  // No states at all mean that the page was not listening for a while.
  const isOutdated = states.ContactCard ? states.ContactCard !== cardState : !Object.keys(states).length;
  if (cardState !== null && isOutdated) refreshCards().catch(() => {});
});

/** Return cards from the server; without `properties`, with all that they have. */
export async function fetchCards(ids, properties = null) {
  const found = [];
  for (let at = 0, size = BATCH; at < ids.length; ) {
    try {
      const [answer] = await call(["ContactCard/get", { ids: ids.slice(at, at + size), properties }]);
      found.push(...answer.list);
      at += size;
    } catch (error) {
      // Many photos are too much for one answer.
      if (error.type !== "requestTooLarge" || size === 1) throw error;
      size = Math.ceil(size / 8);
    }
  }
  return found;
}

/** Return the ids of the cards to read and of those to forget, and the state that this leads to. */
async function findChanges() {
  if (cardState !== null) {
    try {
      const [{ created, updated, destroyed, newState, hasMoreChanges }] = await call([
        "ContactCard/changes",
        { sinceState: cardState, maxChanges: 10 * BATCH },
      ]);
      if (!hasMoreChanges) return [[...created, ...updated], destroyed, newState];
    } catch (error) {
      if (error.type !== "cannotCalculateChanges") throw error;
    }
  }
  const [{ ids, queryState }] = await call(["ContactCard/query", {}]);
  return [ids, [...cards.keys()], queryState];
}

async function readChanges() {
  const [ids, gone, newState] = await findChanges();
  const found = await fetchCards(ids, LISTED);
  for (const id of gone) cards.delete(id);
  for (const card of found) if (!Object.values(SETTINGS_UIDS).includes(card.uid)) cards.set(card.id, card);
  if (newState !== cardState) index = null;
  cardState = newState;
  changed();
}

/** Read what has changed, after the readings that have begun. */
export function refreshCards() {
  reading = reading.catch(() => {}).then(readChanges);
  return reading;
}

/** Read the cards unless that was done. */
export async function loadCards() {
  await reading.catch(() => {});
  if (cardState === null) await refreshCards();
}

export function hasLoadedCards() {
  return cardState !== null;
}

function getIndex() {
  if (index?.locale === locale) return index;
  const { compare } = new Intl.Collator(locale, { numeric: true });
  const titled = [...cards.values()].map((card) => [readPlainTitle(card), card]);
  const sorted = titled.sort(([a], [b]) => compare(a, b)).map(([, card]) => card);
  const people = sorted.filter((card) => !isGroup(card));
  index = { locale, people, groups: sorted.filter(isGroup), byUid: new Map(people.map((card) => [card.uid, card])) };
  return index;
}

export function findCard(id) {
  return cards.get(id);
}

/** Return all contacts except the groups, by their names. */
export function listPeople() {
  return getIndex().people;
}

export function listGroups() {
  return getIndex().groups;
}

/** Return the members of a group that exist. The others stay in it, and so return with a contact that is restored. */
export function listMembers(group) {
  const { byUid } = getIndex();
  return Object.keys(group.members ?? {}).map((uid) => byUid.get(uid)).filter(Boolean);
}

export function listGroupsOf(card) {
  return listGroups().filter((group) => group.members?.[card.uid] === true);
}

/** Return the names, addresses and numbers of a card for searches. Each of their words stands after a space. */
export function getSearchText(card) {
  if (!searchTexts.has(card)) {
    const nicknames = listEntries(card, "nicknames").map((one) => one.name);
    const numbers = listEntries(card, "phones").flatMap(({ number }) => [number, number.replace(/\D/g, "")]);
    const text = foldText([readName(card), readCompany(card), ...nicknames, ...listAddresses(card), ...numbers].join(" "));
    searchTexts.set(card, ` ${text} ${text.replace(/["'(),.@_-]+/g, " ")}`);
  }
  return searchTexts.get(card);
}

/** Return the postal addresses, departments and jobs of a card. They find a contact, but complete no recipient. */
function getFurtherText(card) {
  if (!furtherTexts.has(card)) {
    const places = listEntries(card, "addresses").map(writePostalAddress);
    const units = listEntries(card, "organizations").flatMap((one) => [one, ...(one.units ?? [])]);
    const work = [...units, ...listEntries(card, "titles")].map((one) => one.name);
    furtherTexts.set(card, foldText([...places, ...work].join(" ")));
  }
  return furtherTexts.get(card);
}

/** Return the cards among some that contain all words of a text. */
export function searchCards(among, text) {
  const words = foldText(text).split(/\s+/).filter(Boolean);
  const has = (card, word) => getSearchText(card).includes(word) || getFurtherText(card).includes(word);
  return words.length ? among.filter((card) => words.every((word) => has(card, word))) : among;
}

export function makeUid() {
  // `crypto.randomUUID` is missing in pages without TLS.
  const random = () => crypto.getRandomValues(new Uint8Array(1))[0];
  const digits = { x: () => random() % 16, y: () => 8 + (random() % 4) };
  return `urn:uuid:${"xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx".replace(/[xy]/g, (sign) => digits[sign]().toString(16))}`;
}

/** Return the value of `addressBookIds` for new cards. */
export async function findDefaultBook() {
  const [{ list }] = await call(["AddressBook/get", { properties: ["isDefault"] }]);
  return { [(list.find((book) => book.isDefault) ?? list[0]).id]: true };
}

/** Return the patch that puts contacts into a group or takes them out, by their uids. */
export function makeMemberPatch(group, uids, isMember) {
  if (!group.members) return isMember ? { members: Object.fromEntries(uids.map((uid) => [uid, true])) } : {};
  return Object.fromEntries(uids.map((uid) => [`members/${uid.replaceAll("~", "~0").replaceAll("/", "~1")}`, isMember || null]));
}

/** Call ContactCard/set with each argument, in one request, and return the first answer. Throws as `changeObjects` does. */
export async function changeCards(...changes) {
  try {
    return (await changeObjects(...changes.map((one) => ["ContactCard/set", one])))[0];
  } finally {
    await refreshCards().catch(() => {});
  }
}

/** Yield the cards in lists that fit into one request each. */
function* splitCards(all) {
  let [batch, characters, values] = [[], 0, 0];
  for (const card of all) {
    const text = JSON.stringify(card);
    const count = text.split(/[,{[]/).length;
    const isFull = batch.length === BATCH || characters + text.length > BATCH_CHARACTERS || values + count > BATCH_VALUES;
    if (batch.length && isFull) {
      yield batch;
      [batch, characters, values] = [[], 0, 0];
    }
    batch.push(card);
    characters += text.length;
    values += count;
  }
  if (batch.length) yield batch;
}

/**
 * Create many cards. Yields for each request a list of `{ card, id }`, or `{ card, error }` for refused ones.
 * If a whole request fails, its cards may exist nevertheless; `onUnknown` gets them before the error is thrown.
 */
export async function* createCards(all, onUnknown) {
  for (const batch of splitCards(all)) {
    const isTooLarge = JSON.stringify(batch).length * 3 > capability("core").maxSizeRequest;
    let answer;
    try {
      if (isTooLarge && batch.length === 1) throw new MethodError("tooLarge");
      [answer] = await call(["ContactCard/set", { create: Object.fromEntries(batch.map((card, at) => [`k${at}`, card])) }]);
    } catch (error) {
      // A card of this size is alone in its request, and must not stop the others.
      if (!(error instanceof MethodError) || batch.length > 1) {
        onUnknown(batch);
        throw error;
      }
      answer = { notCreated: { k0: { type: error.type, description: error.message } } };
    }
    yield batch.map((card, at) => ({ card, id: answer.created?.[`k${at}`]?.id, error: answer.notCreated?.[`k${at}`] }));
  }
}

/** Delete many cards, and return the `SetError`s of those that the server has refused. */
export async function destroyCards(ids) {
  const refusals = [];
  for (let at = 0; at < ids.length; at += BATCH) {
    const [answer] = await call(["ContactCard/set", { destroy: ids.slice(at, at + BATCH) }]);
    refusals.push(...Object.values(answer.notDestroyed ?? {}));
  }
  await refreshCards().catch(() => {});
  return refusals;
}
