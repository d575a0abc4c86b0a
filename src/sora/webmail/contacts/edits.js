// Applies the edits of a form to a contact that another device may have changed since the form was opened.

import { addEntry, readName, readPart } from "./cards.js";

/** @typedef {Record<string, any>} Members A card, or an object within one. */
/** @typedef {{kind: string, value: string}} Component A part of a name or of a postal address. */

const isSame = (/** @type {unknown} */ one, /** @type {unknown} */ other) => JSON.stringify(one) === JSON.stringify(other);

/** Scripts in which no space separates the parts of a name. */
const UNSPACED = /[\p{sc=Han}\p{sc=Hiragana}\p{sc=Katakana}\p{sc=Hangul}\p{sc=Thai}]/u;

/** Return a display name in which some parts are replaced. @param {string} full @param {string[][]} changes old and new */
function replaceParts(full, changes) {
  // Placeholders keep a new part from being taken for another old one.
  const marked = changes.reduce((text, [old], at) => {
    const word = old.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
    const pattern = UNSPACED.test(old) ? word : `(?<![\\p{L}\\p{M}])${word}(?![\\p{L}\\p{M}])`;
    return old ? text.replace(new RegExp(pattern, "u"), String.fromCharCode(0xe000 + at)) : text;
  }, full);
  const replaced = changes.reduce((text, [, part], at) => text.replace(String.fromCharCode(0xe000 + at), () => part), marked);
  return replaced.replace(/ {2,}/g, " ").replace(/^[\s,]+|[\s,]+$/g, "");
}

/**
 * Return a name with other parts. Its display name keeps its order, and all that it says beside these parts.
 * @param {Members | undefined} name
 * @param {Record<string, string>} parts by their kinds, such as "given"
 */
export function changeNameParts(name, parts) {
  const { full, components, ...rest } = name ?? {};
  // The form shows a name without parts as the first name.
  /** @type {Component[]} */
  const stored = components ?? (full ? [{ kind: "given", value: full }] : []);
  const changes = Object.entries(parts).filter(([kind, value]) => value !== readPart({ components: stored }, kind));
  if (!changes.length) return name;
  let changed = stored;
  for (const [kind, value] of changes) {
    const others = changed.filter((one) => one.kind !== kind);
    delete rest.sortAs;
    if (value && others.length === changed.length - 1) {
      changed = changed.map((one) => (one.kind === kind ? { kind, value } : one));
    } else {
      // A new part has no place in an order that another program has given.
      changed = [...others.filter((one) => one.kind !== "separator"), ...(value ? [{ kind, value }] : [])];
      for (const member of ["isOrdered", "defaultSeparator"]) delete rest[member];
    }
  }
  const saysMore = full && full !== readName({ name: { components: stored } });
  const display = saysMore && replaceParts(full, changes.map(([kind, value]) => [readPart(name, kind), value]));
  return { ...rest, ...(display && { full: display }), components: changed };
}

/**
 * Return a stored card without the change that has turned `before` into `after`. Later changes stay.
 * @param {any} stored
 * @param {any} before
 * @param {any} after
 * @returns {any}
 */
export function revertChange(stored, before, after, depth = 0) {
  if (isSame(stored, after)) return before;
  // An entry that the change has added, and that somebody has edited since, stays whole.
  const versions = [stored, depth < 2 ? (before ?? {}) : before, after];
  if (isSame(before, after) || !versions.every((one) => one?.constructor === Object)) return stored;
  const names = Object.keys({ ...stored, ...before });
  const members = names.map((name) => [name, revertChange(stored[name], before?.[name], after[name], depth + 1)]);
  return Object.fromEntries(members.filter(([, value]) => value !== undefined));
}

/** Return stored components in which those of each edited kind are replaced. @param {Component[][]} versions */
function applyComponents(...versions) {
  const [stored = [], before = [], after = []] = versions;
  const isEdited = (/** @type {Component} */ { kind }) =>
    !isSame(before.filter((one) => one.kind === kind), after.filter((one) => one.kind === kind));
  return [...stored.filter((one) => !isEdited(one)), ...after.filter(isEdited)];
}

/**
 * Return a stored name or entry in which the edited members are replaced.
 * @param {Members | undefined} stored
 * @param {Members | undefined} before
 * @param {Members | undefined} after
 */
function applyMembers(stored, before, after) {
  if (!stored || !after || isSame(stored, before)) return after;
  const members = { ...stored };
  for (const name of Object.keys({ ...before, ...after }).filter((one) => !isSame(before?.[one], after[one]))) {
    if (name === "components") members[name] = applyComponents(stored[name], before?.[name], after[name]);
    else if (name in after) members[name] = after[name];
    else delete members[name];
  }
  return members;
}

/**
 * Return a stored card with the edits that have turned `before` into `after`. All else stays as it is stored.
 * @param {Members} stored
 * @param {Members} before
 * @param {Members} after
 * @param {string[]} properties those with entries that the form can change
 */
export function applyEdits(stored, before, after, properties) {
  const card = structuredClone(stored);
  if (!isSame(before.name, after.name)) card.name = applyMembers(stored.name, before.name, after.name);
  for (const property of properties.filter((name) => !isSame(before[name], after[name]))) {
    const [old, wanted, entries] = [before[property] ?? {}, after[property] ?? {}, (card[property] ??= {})];
    for (const key of Object.keys(old)) if (!wanted[key]) delete entries[key];
    for (const [key, entry] of Object.entries(wanted).filter(([name, one]) => !isSame(one, old[name]))) {
      if (old[key]) entries[key] = applyMembers(entries[key], old[key], entry);
      // Two devices choose the same key for a new entry. After a lost answer, the entry is there already.
      else if (!entries[key]) entries[key] = entry;
      else if (!Object.values(entries).some((one) => isSame(one, entry))) addEntry(card, property, entry);
    }
    if (!Object.keys(entries).length) delete card[property];
  }
  return card;
}
