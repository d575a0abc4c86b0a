// Saves the message that is being written: on the server after a pause, and in the browser until the server has it.

import { call, callEach, from, MethodError, Unreachable } from "../jmap/connection.js";
import { describeFailure, destroyEmails } from "../mail/changes.js";
import { learnEmails, learnThreads, LIST_PROPERTIES } from "../mail/emails.js";
import { findIdentity } from "../mail/identities.js";
import { loadMailboxes, findRole, isOfOthers, mailboxName } from "../mail/mailboxes.js";
import { holdKeysFor } from "../early-keys.js";
import { notify, offerUndo } from "../notices.js";
import { changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import {
  describeSizeLimit,
  findObstacle,
  forgetCopy,
  isUntouched,
  keepCopy,
  makeMessageId,
  reviseComplaints,
  toEmail,
} from "./draft.js";
import { adoptSavedParts, GET_PARTS, recoverParts } from "./saved-parts.js";

const PAUSE = 2_000; // milliseconds without a change, after which a draft is saved
const RETRY = 10_000;

let timer = 0;
/** What is being saved or sent: one after the other. @type {Promise<unknown>} */
let work = Promise.resolve();

/** The Emails that this page has replaced by later versions. @type {Set<string>} */
const outdated = new Set();

/** Uploads that are underway, by draft. @type {WeakMap<import("./draft.js").Draft, Promise<unknown>>} */
const underway = new WeakMap();

/** Have closing and sending wait for an upload. @param {Promise<void>} upload */
export function awaitUpload(draft, upload) {
  underway.set(draft, Promise.all([underway.get(draft), upload]));
}

/** Repeat interrupted uploads, and wait for all, also for those that are added meanwhile. Returns whether all have succeeded. */
export async function finishUploads(draft) {
  for (const one of draft.attachments) if (one.waitsFor) one.retry(draft);
  let awaited;
  while (awaited !== underway.get(draft)) {
    awaited = underway.get(draft);
    await awaited;
  }
  return draft.attachments.every((one) => one.blobId);
}

/** Do something with a draft once all that was begun before is done. @template T @param {() => Promise<T>} act */
export function queueWork(act) {
  const result = work.then(act);
  work = result.catch(() => {});
  return result;
}

/** Say that a draft has changed. @param {import("./draft.js").Draft} draft */
export function touchDraft(draft) {
  if (draft.isDiscarded) return;
  draft.version += 1;
  reviseComplaints(draft);
  plan(draft, PAUSE);
  keepCopy(draft);
  changed();
}

function plan(draft, pause) {
  clearTimeout(timer);
  timer = setTimeout(() => saveDraft(draft), pause);
}

/** Return the mailbox with a role; it is made if there is none. */
export async function provideRole(role) {
  if (!findRole(role)) {
    const name = mailboxName({ role, name: role });
    const [answer] = await call(["Mailbox/set", { create: { made: { name, role } } }]);
    if (answer.notCreated?.made) throw new MethodError(answer.notCreated.made.type, answer.notCreated.made.description);
    await loadMailboxes();
  }
  return findRole(role);
}

/** Save a draft, if it has changed. Returns whether the server has it. @param {import("./draft.js").Draft} draft */
export function saveDraft(draft) {
  clearTimeout(timer);
  return queueWork(() => store(draft));
}

/** Return the Emails that are versions of a draft. */
async function findVersions(draft, mailboxId) {
  const filter = { inMailbox: mailboxId, header: ["Message-ID", `<${draft.messageId}>`] };
  const [answer] = await call(["Email/query", { filter }]);
  return answer.ids;
}

/** Return the Email that has replaced a saved draft which the page still shows, or else that draft itself. */
export async function findLatestVersion(email) {
  if (!email.messageId || isOfOthers(email)) return email;
  try {
    const [{ notFound }] = await queueWork(() => call(["Email/get", { ids: [email.id], properties: ["id"] }]));
    if (!notFound?.length || !findRole("drafts")) return email;
  } catch (error) {
    if (error instanceof Unreachable && !outdated.has(email.id)) return email;
    throw error;
  }
  const ids = await findVersions({ messageId: email.messageId[0] }, findRole("drafts").id);
  const [emails, threads] = await call(
    ["Email/get", { ids, properties: LIST_PROPERTIES }],
    ["Thread/get", { "#ids": from(0, "/list/*/threadId") }],
  );
  learnThreads(threads);
  learnEmails(emails);
  return emails.list.sort((one, other) => one.receivedAt.localeCompare(other.receivedAt)).at(-1) ?? email;
}

/** Return a number that changes with what was written in an Email, and is the same before and after the server has stored it. */
function sumContent({ subject, to, cc, bcc, attachments, bodyValues }) {
  const people = [to, cc, bcc].map((list) => (list ?? []).map(({ email }) => email));
  const texts = Object.values(bodyValues).map(({ value }) => value.trim()).sort();
  const text = [subject, ...people, (attachments ?? []).map(({ name }) => name).sort(), ...texts].join("|");
  return [...text.normalize().replace(/\s+/g, "")].reduce((sum, one) => Math.imul(sum ^ one.codePointAt(0), 0x01000193), 1);
}

/** Return the versions that this draft has saved, and note all others as its rivals. `sums` tell those without a known id. */
async function separateVersions(draft, mailboxId, sums) {
  const ids = await findVersions(draft, mailboxId);
  const properties = ["subject", "to", "cc", "bcc", "attachments", "bodyValues"];
  const [{ list }] = await call(["Email/get", { ids, properties, fetchTextBodyValues: true, fetchHTMLBodyValues: true }]);
  const isOwn = (one) => one.id === draft.emailId || (!draft.rivalIds.includes(one.id) && sums.includes(sumContent(one)));
  draft.rivalIds = list.filter((one) => !isOwn(one)).map(({ id }) => id);
  return list.filter(isOwn).map(({ id }) => id);
}

/** Whether another tab or program has saved a version of a draft that its editor does not mention yet. */
export async function hasUnknownRival(draft) {
  const drafts = findRole("drafts");
  if (!draft.emailId || !drafts) return false;
  const own = draft.isUncertain ? await separateVersions({ ...draft }, drafts.id, draft.unconfirmedSums) : [draft.emailId];
  return (await findVersions(draft, drafts.id)).some((id) => !own.includes(id) && !draft.rivalIds.includes(id));
}

/** Return the Emails that have the Message-ID of a draft and are no drafts. */
async function findSentVersions({ messageId }) {
  const filter = { header: ["Message-ID", `<${messageId}>`], notKeyword: "$draft" };
  const [answer] = await call(["Email/query", { filter }]);
  return answer.ids;
}

/**
 * Return what other tabs, other programs or a request whose answer was lost have done to a draft:
 *
 * - "sent": its saved Email was sent, or was replaced by a version that was sent. A sent Email keeps its id, and must be
 *   neither replaced nor sent again.
 * - "other-sent": its saved Email is still a draft, but another version was sent. Only `isThorough` looks for that.
 * - "gone": its saved Email was replaced or deleted.
 * - an empty text: nothing.
 */
export async function readFate(draft, { isThorough = false } = {}) {
  if (!draft.emailId) return "";
  const [{ list }] = await call(["Email/get", { ids: [draft.emailId], properties: ["keywords"] }]);
  if (list.length && !list[0].keywords.$draft) return "sent";
  if (list.length) draft.isStarred = Boolean(list[0].keywords.$flagged);
  if (list.length && !isThorough) return "";
  const isSent = (await findSentVersions(draft)).length > 0;
  if (list.length) return isSent ? "other-sent" : "";
  return isSent ? "sent" : "gone";
}

/** Make a new message of a draft of which a version was sent. It leaves only after the user has agreed. */
export function beginAnew(draft, fate) {
  // Programs of recipients hide a second message with the same Message-ID.
  draft.messageId = makeMessageId(findIdentity(draft.identityId));
  if (fate === "sent") draft.emailId = null;
  Object.assign(draft, { isRepetition: true, rivalIds: [], isUncertain: false, savedVersion: -1 });
}

/** Find other copies of the attachments whose blobs are gone, and mark those as failed that have none. */
async function replaceLostFiles(draft, blobIds, mailboxId) {
  const lost = draft.attachments.filter((one) => blobIds.includes(one.blobId));
  for (const one of await recoverParts(lost, await findVersions(draft, mailboxId))) {
    Object.assign(one, { blobId: null, failure: t("write.file-lost") });
  }
}

async function store(draft, isAgain = false) {
  if (draft.isDiscarded) return false;
  if (draft.emailId && draft.version === draft.savedVersion) return true;
  draft.activity ||= "saving";
  changed();
  try {
    const drafts = await provideRole("drafts");
    const fate = await readFate(draft);
    if (fate === "sent") beginAnew(draft, fate);
    // Both versions stay, and keep one Message-ID, by which the second one to be sent is recognized.
    else if (fate === "gone" && !draft.isUncertain) draft.rivalIds = await findVersions(draft, drafts.id);
    const { version, emailId, isUncertain } = draft;
    const email = toEmail(draft, drafts.id);
    const unconfirmedSums = [...new Set([...draft.unconfirmedSums, sumContent(email)])];
    const replaced = isUncertain ? await separateVersions(draft, drafts.id, unconfirmedSums) : [emailId].filter(Boolean);
    Object.assign(draft, { isUncertain: true, unconfirmedSums });
    // The page may be closed before the answer arrives.
    if (state.draft === draft) keepCopy(draft);
    const [answer, saved] = await callEach(
      ["Email/set", { create: { draft: email }, destroy: replaced }],
      ...(email.attachments.length ? [["Email/get", { ids: ["#draft"], ...GET_PARTS }]] : []),
    );
    if (answer instanceof MethodError) throw answer;
    const refused = answer.notCreated?.draft;
    // If the server refuses the new version, it keeps the old ones.
    draft.isUncertain = Boolean(refused) && isUncertain;
    if (refused?.type === "blobNotFound" && !isAgain) {
      await replaceLostFiles(draft, refused.notFound, drafts.id);
      return await store(draft, true);
    }
    if (refused) throw new MethodError(refused.type, refused.description);
    if (saved?.list?.length) adoptSavedParts(draft, email.attachments, saved.list[0].bodyStructure);
    for (const id of replaced) outdated.add(id);
    draft.emailId = answer.created.draft.id;
    draft.savedVersion = version;
    draft.savedAt = Date.now();
    draft.failure = "";
    draft.unconfirmedSums = [];
    if (draft.version === version) forgetCopy();
    else if (state.draft === draft) keepCopy(draft);
    return true;
  } catch (error) {
    draft.failure = t("write.not-saved", { reason: error.type === "tooLarge" ? describeSizeLimit() : describeFailure(error) });
    if (state.draft === draft) plan(draft, RETRY);
    return false;
  } finally {
    if (draft.activity === "saving") draft.activity = "";
    changed();
  }
}

/** Close the message that is being written; it stays in the drafts. */
export async function closeDraft() {
  const { draft } = state;
  if (!draft) return true;
  const failed = draft.attachments.filter((one) => one.failure && one.waitsFor !== "connection");
  // The user can go on writing while a version is being saved.
  do {
    await finishUploads(draft);
    if (isUntouched(draft)) break;
    if (!(await saveDraft(draft))) return false;
  } while (draft.version !== draft.savedVersion);
  if (draft.attachments.some((one) => one.failure && !failed.includes(one))) {
    // The saved draft lacks a file that the user expects in it.
    draft.obstacle = findObstacle(draft, { needsFiles: true });
    changed();
    return false;
  }
  if (state.draft === draft) state.draft = null;
  forgetCopy();
  changed();
  return true;
}

/** Throw a draft away; the user can undo it. */
export async function discardDraft() {
  const { draft } = state;
  draft.isDiscarded = true;
  state.draft = null;
  clearTimeout(timer);
  forgetCopy();
  changed();
  if (isUntouched(draft)) return;
  const bringBack = async () => {
    if (!(await closeDraft())) return;
    state.draft = { ...draft, emailId: null, savedVersion: -1, activity: "", isDiscarded: false };
    touchDraft(state.draft);
    notify({ text: t("write.back") });
  };
  offerUndo(t("write.discarded"), () => holdKeysFor(bringBack()));
  try {
    await queueWork(async () => (await readFate(draft)) !== "sent" && draft.emailId && destroyEmails([draft.emailId]));
  } catch (error) {
    notify({ text: describeFailure(error) });
  }
}

// The browser may end a hidden page without a word.
document.addEventListener("visibilitychange", () => {
  if (document.hidden && state.draft && !isUntouched(state.draft)) saveDraft(state.draft);
});
