// Actions that move conversations to other mailboxes, and undo it.

import { changeEmails, destroyEmails, restoreEmails } from "../mail/changes.js";
import { chosenThreads, emailsHere, findOpenRow } from "../mail/conversations.js";
import { removeFromList } from "../mail/lists.js";
import { findRole, mailboxName, openMailbox } from "../mail/mailboxes.js";
import { closeNotice, notify } from "../notices.js";
import { go } from "../routes.js";
import { state } from "../store.js";
import { t } from "../texts/texts.js";
import { askToConfirm } from "../views/confirm.js";
import { chooseMailbox } from "../views/mailbox-chooser.js";
import { cancelSending, findSendTime } from "../writing/sending.js";

/** Undoes the last move. @type {(() => void) | null} */
let undoLast = null;

/** Tell the user what was done, and let him undo it. */
function offerUndo(text, undo) {
  undoLast = () => {
    undoLast = null;
    closeNotice();
    undo();
  };
  notify({ text, label: t("action.undo"), act: undoLast });
}

/** Return the rows of the list that stand for conversations. */
function findRows(threadIds) {
  return (state.list?.ids ?? []).filter((id) => id && threadIds.includes(state.emails.get(id)?.threadId));
}

/** Take conversations out of the list, and open the next one if the open one is among them. */
function leave(threadIds) {
  const rows = findRows(threadIds);
  const open = findOpenRow();
  let next = "";
  if (open && rows.includes(open)) {
    const ids = state.list.ids.filter((id) => id === open || !rows.includes(id));
    const neighbour = ids[ids.indexOf(open) + 1];
    // On small screens the list comes back, as after closing the conversation.
    if (neighbour && matchMedia("(min-width: 60rem)").matches) next = state.emails.get(neighbour)?.threadId ?? "";
  }
  const putBack = removeFromList(rows);
  for (const id of rows) state.selected.delete(id);
  if (threadIds.includes(state.route.thread)) go({ thread: next }, { replaces: true });
  return putBack;
}

/** Return whether one of some Emails waits to be sent, and say so: deleting it would not stop it. */
function warnIfWaiting(emails) {
  const id = emails.find((email) => findSendTime(email.id))?.id;
  if (id) notify({ text: t("write.still-waiting"), label: t("write.cancel-sending"), act: () => cancelSending(id) });
  return Boolean(id);
}

/**
 * Move conversations to a mailbox: those of their Emails that are in the open one.
 * @param {string[]} threadIds
 * @param {import("../jmap/types.js").Mailbox} target
 */
export async function moveThreads(threadIds, target) {
  const source = openMailbox();
  const emails = emailsHere(threadIds);
  if (!emails.length || target.id === source?.id) return;
  if (target.role === "trash" && warnIfWaiting(emails)) return;
  const changes = new Map(
    emails.map((email) => {
      const left = source ? [source.id] : Object.keys(email.mailboxIds);
      return [email.id, { mailboxIds: { ...Object.fromEntries(left.map((id) => [id, null])), [target.id]: true } }];
    }),
  );
  const { thread } = state.route;
  const putBack = source ? leave(threadIds) : () => {};
  const moving = changeEmails([...changes.keys()], changes);
  offerUndo(t("notice.moved", { count: threadIds.length, mailbox: mailboxName(target) }), async () => {
    putBack();
    if (source && threadIds.includes(thread)) go({ thread }, { replaces: true });
    const { isDone, undo } = await moving;
    if (isDone) await changeEmails([...undo.keys()], undo);
  });
  if (!(await moving).isDone) putBack();
}

function toRole(name, icon, keys, role) {
  return {
    name,
    icon,
    keys,
    when: (email) => chosenThreads(email).length > 0 && Boolean(findRole(role)) && openMailbox()?.role !== role,
    run: (email) => moveThreads(chosenThreads(email), findRole(role)),
  };
}

async function destroyThreads(threadIds) {
  if (warnIfWaiting(emailsHere(threadIds))) return;
  const ids = emailsHere(threadIds).map((email) => email.id);
  if (!(await askToConfirm(t("confirm.destroy", { count: threadIds.length }), t("action.destroy")))) return;
  const putBack = leave(threadIds);
  if (await destroyEmails(ids)) {
    offerUndo(t("notice.destroyed", { count: threadIds.length }), () => restoreEmails(ids));
  } else putBack();
}

/** @type {import("./actions.js").Action[]} */
export const MOVING = [
  toRole("archive", "archive", ["e"], "archive"),
  toRole("junk", "junk", ["!"], "junk"),
  toRole("delete", "trash", ["#", "Delete"], "trash"),
  {
    name: "not-junk",
    icon: "inbox",
    when: (email) => chosenThreads(email).length > 0 && openMailbox()?.role === "junk",
    run: (email) => moveThreads(chosenThreads(email), findRole("inbox")),
  },
  {
    name: "destroy",
    icon: "trash",
    when: (email) => chosenThreads(email).length > 0 && openMailbox()?.role === "trash",
    run: (email) => destroyThreads(chosenThreads(email)),
  },
  {
    name: "move",
    icon: "folder",
    keys: ["v"],
    when: () => chosenThreads().length > 0,
    run: async () => {
      const threadIds = chosenThreads();
      const target = await chooseMailbox();
      if (target) moveThreads(threadIds, target);
    },
  },
  { name: "undo", icon: "undo", keys: ["z"], when: () => undoLast !== null, run: () => undoLast?.() },
];
