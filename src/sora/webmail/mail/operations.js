// What can be done to Emails, the same for one of them and for a part of 100,000: mark, move and delete them.

import { accountOf, call, changeObjects, from, MethodError } from "../jmap/connection.js";
import { state } from "../store.js";
import { patchEmails, readPlaces, setEmails, splitForCalls, throwRefusal } from "./changes.js";
import { findKeywordRight, hasRight, isOfOthers, loadMailboxes, mailboxPath } from "./mailboxes.js";

const RESTORED_MAX = 200; // Emails that one request brings back: it costs the server more than other changes

/**
 * @typedef {import("../jmap/types.js").Email} Email
 * @typedef {import("../jmap/types.js").Mailbox} Mailbox
 * @typedef {(emails: Email[], undoSteps: import("./changes.js").UndoSteps) => Promise<unknown>} Operation
 *   Changes Emails of one account, of which it needs `mailboxIds` and `keywords`. It adds the steps that undo what it has done,
 *   also if it throws.
 */

/** The colour that Apple Mail gives a star (RFC 9979). It would come back with the next star. */
const STAR_COLOURS = ["$mailflagbit0", "$mailflagbit1", "$mailflagbit2"];
/** The keywords for spam and for its opposite: the registered ones, and Thunderbird's. */
const SPAM_KEYWORDS = [["$junk", "$notjunk"], ["junk", "nonjunk"]];

/** Return the operation that sets a keyword or takes it away, where the user may. @returns {Operation} */
export const marking = (keyword, isSet) => markingAll(new Map([[keyword, isSet]]));

/** Return the operation that does so for several keywords at once. @param {Map<string, boolean>} wishes @returns {Operation} */
export function markingAll(wishes) {
  const listDue = (email) =>
    [...wishes].filter(([name, isSet]) => Boolean(email.keywords[name]) !== isSet && hasRight(email, findKeywordRight(name)));
  const makeChange = (email) => {
    const keywords = Object.fromEntries(listDue(email).map(([keyword, isSet]) => [keyword, isSet || null]));
    if (keywords.$flagged === null) for (const colour of STAR_COLOURS) if (email.keywords[colour]) keywords[colour] = null;
    return { keywords };
  };
  return (emails, undoSteps) => patchEmails(emails.filter((email) => listDue(email).length), makeChange, undoSteps);
}

/**
 * Return the operation that moves Emails.
 * @param {Mailbox | undefined} source the mailbox that they leave; undefined: all in which they are
 * @param {Mailbox} target
 * @returns {Operation}
 */
export function moving(source, target) {
  const makeChange = (email) => {
    const left = listLeft(email, source).map((id) => [id, null]);
    return { mailboxIds: { ...Object.fromEntries(left), [target.id]: true }, ...reviseSpamKeywords(email, source, target) };
  };
  return async (emails, undoSteps) => {
    if (emails.every(({ id }) => accountOf(id) === accountOf(target.id))) await patchEmails(emails, makeChange, undoSteps);
    else for (const part of splitForCalls(emails)) await moveToOtherAccount(part, source, target, undoSteps);
  };
}

/** Return the change of the keywords that contradict a move into or out of the spam folder. */
function reviseSpamKeywords(email, source, target) {
  const isSpam = target.role === "junk";
  if (!isSpam && (source?.role !== "junk" || target.role === "trash")) return {};
  const pairs = SPAM_KEYWORDS.map((pair) => (isSpam ? pair.toReversed() : pair)).filter(([wrong]) => email.keywords?.[wrong]);
  if (!pairs.length || !hasRight(email, "maySetKeywords") || !target.myRights.maySetKeywords) return {};
  return { keywords: Object.fromEntries(pairs.flatMap(([wrong, right]) => [[wrong, null], [right, true]])) };
}

function listLeft(email, source) {
  return source ? [source.id] : Object.keys(email.mailboxIds);
}

/**
 * Return the operation that deletes Emails for good. Their copies in other mailboxes than `source` stay, also those that
 * another program has just made or moved there. Only the owner of a mailbox can undo it.
 * @param {Mailbox | undefined} source
 * @returns {Operation}
 */
export function destroying(source) {
  const hasCopy = (email) => source && Object.keys(email.mailboxIds).some((id) => id !== source.id);
  return async (emails, undoSteps) => {
    const places = await readPlaces(emails.map(({ id }) => id));
    const present = emails.filter(({ id }) => places.has(id) && (!source || places.get(id)[source.id]));
    for (const email of present) email.mailboxIds = places.get(email.id);
    const [copied, only] = [present.filter(hasCopy), present.filter((email) => !hasCopy(email))];
    const refusals = present.length < emails.length ? [{ type: "notFound" }] : [];
    const addUndoStep = (ids) => isOfOthers(only[0]) || undoSteps.push(() => restoreEmails(ids, source));
    for (const destroy of splitForCalls(only.map(({ id }) => id))) {
      const answer = await setEmails({ destroy }, () => addUndoStep(destroy));
      refusals.push(...Object.values(answer.notDestroyed ?? {}));
      if (answer.destroyed?.length) addUndoStep(answer.destroyed);
    }
    await patchEmails(copied, () => ({ mailboxIds: { [source.id]: null } }), undoSteps);
    throwRefusal(refusals);
  };
}

/** Bring back Emails that were deleted for good. The news of the server shows them. */
async function restoreEmails(emailIds, source) {
  const nameSource = () => source && mailboxPath(state.mailboxes.get(source.id) ?? source);
  const mailboxName = nameSource();
  for (let first = 0; first < emailIds.length; first += RESTORED_MAX) {
    await changeObjects(
      ["DeletedEmail/query", { filter: { emailIds: emailIds.slice(first, first + RESTORED_MAX), mailboxName } }],
      ["DeletedEmail/restore", { "#ids": from(0, "/ids") }],
    );
  }
  if ((await readPlaces(emailIds)).size === emailIds.length) return;
  // The server finds them by the name that their mailbox has now.
  await loadMailboxes();
  if (nameSource() === mailboxName) throw new MethodError("notFound");
  await restoreEmails(emailIds, source);
}

/** Copy Emails, and remove each original only when its copy exists. */
async function moveToOtherAccount(emails, source, target, undoSteps) {
  const { copies, refusals } = await copyEmails(emails, (email) => ({ id: email.id, targets: [target.id] }));
  const left = new Map(copies.map(({ original, id }) => [id, listLeft(original, source)]));
  if (copies.length) {
    undoSteps.push(async () => {
      const back = await copyEmails(copies, ({ id }) => ({ id, targets: left.get(id) }));
      const added = back.copies.map(({ original }) => original).filter((copy) => !copy.wasThere);
      await removeCopied(added, target, back.refusals);
    });
  }
  await removeCopied(copies.map(({ original }) => original), source, refusals);
}

/** Remove Emails that were copied. Then throw the worst of its own error and the `refusals` of the other copies. */
async function removeCopied(emails, source, refusals) {
  try {
    await destroying(source)(emails, []);
  } catch (error) {
    if (error.type !== "notFound" || !refusals.length) throw error;
  }
  throwRefusal(refusals);
}

/**
 * Copy Emails into mailboxes of another account. If that has an Email already, the Email is added to the mailboxes.
 * @param {object[]} originals
 * @param {(original: any) => {id: string, targets: string[]}} describe
 * @returns {Promise<{copies: {original: any, id: string, wasThere: boolean}[], refusals: object[]}>}
 */
async function copyEmails(originals, describe) {
  const wanted = originals.map(describe);
  const findPlaces = (at) => Object.fromEntries(wanted[at].targets.map((id) => [id, true]));
  const [answer] = await call([
    "Email/copy",
    {
      fromAccountId: accountOf(wanted[0].id),
      accountId: accountOf(wanted[0].targets[0]),
      create: Object.fromEntries(wanted.map(({ id }, at) => [`c${at}`, { id, mailboxIds: findPlaces(at) }])),
    },
  ]);
  const [copies, refusals, existing] = [[], [], new Map()];
  originals.forEach((original, at) => {
    const refusal = answer.notCreated?.[`c${at}`];
    if (!refusal) copies.push({ original, id: answer.created[`c${at}`].id, wasThere: false });
    else if (refusal.existingId) existing.set(refusal.existingId, at);
    else refusals.push(refusal);
  });
  const present = [...(await readPlaces([...existing.keys()]))].map(([id, mailboxIds]) => ({ id, mailboxIds }));
  for (const { id, mailboxIds } of present) {
    const at = existing.get(id);
    copies.push({ original: originals[at], id, wasThere: wanted[at].targets.every((target) => mailboxIds[target]) });
  }
  await patchEmails(present, ({ id }) => ({ mailboxIds: findPlaces(existing.get(id)) }));
  return { copies, refusals };
}
