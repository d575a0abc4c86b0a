// Decides which messages of a conversation an action means. Every action on conversations asks `selectMeant`.

import { state } from "../store.js";
import { isShownIn } from "./emails.js";

/**
 * @typedef {import("../jmap/types.js").Email} Email
 *
 * @typedef {"delete" | "move" | "star" | "unread" | "mark"} Purpose
 *   "move" is any move except to the trash. "mark" is what concerns all messages: read, labels, and the removal of a star.
 *
 * @typedef {object} ListPlace Where the user has chosen a conversation.
 * @property {import("../jmap/types.js").Mailbox} [source] the mailbox of the list; none in a search of all mailboxes
 * @property {Set<string>} [found] the ids of the Emails that such a search has found
 */

/** Whether an Email is only in mailboxes with some roles. @param {Email} email @param {string[]} roles */
function isOnlyIn(email, roles) {
  return Object.keys(email.mailboxIds).every((id) => roles.includes(state.mailboxes.get(id)?.role ?? ""));
}

const isUnfinished = (/** @type {Email} */ email) => Boolean(email.keywords.$draft) || isOnlyIn(email, ["drafts"]);
const isReceived = (/** @type {Email} */ email) => !isUnfinished(email) && !isOnlyIn(email, ["drafts", "sent"]);

/** @param {Email[][]} lists */
const takeFirstFilled = (...lists) => lists.find((list) => list.length) ?? [];

/**
 * Return the Emails of one conversation that an action is for.
 * @param {Purpose} purpose
 * @param {Email[]} conversation all its Emails, oldest first
 * @param {ListPlace} place
 * @returns {Email[]}
 */
export function selectMeant(purpose, conversation, { source, found }) {
  const shown = takeFirstFilled(conversation.filter((email) => isShownIn(email, source?.id)), conversation);
  if (purpose === "mark") return shown;
  const isListed = (/** @type {Email} */ email) =>
    source ? email.mailboxIds[source.id] : found?.has(email.id) || !isOnlyIn(email, ["drafts", "sent", "trash", "junk"]);
  const listed = conversation.filter(isListed);
  const received = listed.filter(isReceived);
  if (purpose === "delete") return listed;
  if (purpose === "move") return source ? listed : takeFirstFilled(received, listed);
  // One Email is enough to make a conversation unread or starred.
  if (purpose === "unread") return takeFirstFilled(received, listed).slice(-1);
  const finished = [listed, shown].map((emails) => emails.filter((email) => !isUnfinished(email)));
  return takeFirstFilled(received, shown.filter(isReceived), ...finished, listed, shown).slice(-1);
}
