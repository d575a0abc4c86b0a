// Applies the edits of a form to a contact that another device may have changed since the form was opened.

import { addEntry } from "./cards.js";

/** @typedef {Record<string, any>} Members A card, or an object within one. */
/** @typedef {{kind: string, value: string}} Component A part of a name or of a postal address. */

const isSame = (/** @type {unknown} */ one, /** @type {unknown} */ other) => JSON.stringify(one) === JSON.stringify(other);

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
