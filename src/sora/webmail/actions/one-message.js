// What the menu of a message does to this message alone, and not to its conversation.

import { listEmailsHere, listedMailbox } from "../mail/conversations.js";
import { hasRight } from "../mail/mailboxes.js";
import { state } from "../store.js";
import { t } from "../texts/texts.js";
import { markEmails } from "./marking.js";
import { askAndMove, destroyChoice, findTarget, moveChoice } from "./moving.js";

/** Return the mailbox that a message leaves: that of the list, if it is in it. */
function findSource(email) {
  const listed = listedMailbox();
  return listed && email.mailboxIds[listed.id] ? listed : state.mailboxes.get(Object.keys(email.mailboxIds)[0]);
}

/** @returns {import("./performing.js").Choice} */
export function chooseMessage(email) {
  const source = findSource(email);
  const isLast = source === listedMailbox() && listEmailsHere(email.threadId).every((one) => one.id === email.id);
  return { source, count: 1, areMessages: true, emails: [email], threadIds: isLast ? [email.threadId] : [] };
}

/** Return the items for the menu of a message. @returns {import("../views/drop-menu.js").MenuItem[]} */
export function listMessageItems(email) {
  const { $seen: isSeen, $flagged: hasStar } = email.keywords;
  const source = findSource(email);
  const trash = source?.role === "trash" ? undefined : findTarget("trash", source);
  const mayRemove = source?.myRights.mayRemoveItems;
  return [
    hasRight(email, "maySetSeen") && {
      text: t(isSeen ? "one.mark-unread" : "one.mark-read"),
      icon: isSeen ? "unread" : "read",
      act: () => markEmails([email], "$seen", !isSeen),
    },
    hasRight(email, "maySetKeywords") && {
      text: t(hasStar ? "one.unstar" : "one.star"),
      icon: "star",
      act: () => markEmails([email], "$flagged", !hasStar),
    },
    mayRemove && { text: t("one.move"), icon: "folder", act: () => askAndMove(chooseMessage(email)) },
    mayRemove && {
      text: t("one.delete"),
      icon: "trash",
      act: () => (trash ? moveChoice(chooseMessage(email), trash) : destroyChoice(chooseMessage(email))),
    },
  ].filter(Boolean);
}
