// Conversations: which Emails an action is for, and what a list tells of them.

import { state } from "../store.js";
import { listThread, listWholeThread } from "./emails.js";
import { isOwnAddress } from "./identities.js";
import { findRole, openMailbox } from "./mailboxes.js";
import { mainConditions } from "./search.js";

/** Return the id of the Email that stands for the open conversation in the list; undefined: it is not there. */
export function findOpenRow() {
  return state.list?.ids.find((id) => id && state.emails.get(id)?.threadId === state.route.thread);
}

/**
 * Return the ids of the conversations that an action is for: that of an Email at whose button the user has clicked, else
 * the marked ones, else the open one.
 * @param {import("../jmap/types.js").Email} [email]
 */
export function chosenThreads(email) {
  if (email) return [email.threadId];
  if (!state.selected.size) return state.route.thread ? [state.route.thread] : [];
  return [...state.selected].map((id) => state.emails.get(id)?.threadId).filter(Boolean);
}

/**
 * Return the Emails of conversations that are in the open mailbox. In a search, return those that it has found and, unless
 * it names a mailbox, the other received ones.
 */
export function emailsHere(threadIds) {
  const mailboxId = openMailbox()?.id ?? mainConditions(state.list).inMailbox;
  const away = ["drafts", "sent", "trash", "junk"].map((role) => findRole(role)?.id);
  const isHere = (email) =>
    mailboxId
      ? email.mailboxIds[mailboxId]
      : state.list?.ids.includes(email.id) || !Object.keys(email.mailboxIds).every((id) => away.includes(id));
  return threadIds.flatMap(listThread).filter(isHere);
}

/** Return what a list tells of the conversation for which an Email stands. */
export function summarize(email) {
  const members = listThread(email.threadId);
  const hidden = listWholeThread(email.threadId).length - members.length;
  const emails = members.length ? members : [email];
  return {
    count: (state.threads.get(email.threadId) ?? [email.id]).length - hidden,
    isUnread: emails.some((one) => !one.keywords.$seen && !one.keywords.$draft),
    isFlagged: emails.some((one) => one.keywords.$flagged),
    isAnswered: Boolean(email.keywords.$answered),
    hasDraft: emails.some((one) => one.keywords.$draft),
    people: listPeople(emails, email),
  };
}

/** Return the beginning of a text without the marks of quotations. */
export function shortPreview(email) {
  return (email.preview ?? "").replace(/(^|\s)>[>\s]*/g, "$1");
}

/** Return who takes part, each once: the senders, or the recipients of what only the user has written. */
function listPeople(emails, email) {
  const senders = emails.flatMap((one) => one.from ?? []);
  const people = senders.every(isOwnAddress) && email.to?.length ? email.to : senders;
  const known = new Map(people.map((one) => [one.email.toLowerCase(), one]));
  return [...known.values()];
}
