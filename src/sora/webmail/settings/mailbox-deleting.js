// Deletes mailboxes with their subfolders, and brings deleted ones back.

import { call, callEach, findRefusal } from "../jmap/connection.js";
import { describeFailure, splitForCalls, throwRefusal } from "../mail/changes.js";
import { isOfOthers, listSubfolders, loadMailboxes, mailboxLabel } from "../mail/mailboxes.js";
import { notify, offerUndo } from "../notices.js";
import { state } from "../store.js";
import { t } from "../texts/texts.js";
import { askToConfirm } from "../views/confirm.js";
import { describeLostShares, listSome } from "./access-entries.js";
import { updateRuleMailboxes } from "./scripts.js";
import { awaitReload } from "./section.js";

/** @typedef {import("../jmap/types.js").Mailbox} Mailbox */

/**
 * Restore deleted mailboxes, and say so with a text. Names those that have returned without their shares.
 * @param {{ids: string[], exact?: boolean}} choice with `exact`, no other subfolders return
 * @returns {Promise<boolean>} whether all have returned
 */
export async function restoreMailboxes(choice, text = "") {
  let [loss, failure] = ["", ""];
  try {
    const [{ noLongerShared, notRestored }] = await call(["DeletedMailbox/restore", choice]);
    loss = describeLostShares(noLongerShared);
    throwRefusal(Object.values(notRestored ?? {}));
  } catch (error) {
    failure = describeFailure(error);
  }
  if (failure || text || loss) notify({ text: `${failure || text} ${loss}`.trim() });
  await awaitReload(loadMailboxes());
  await updateRuleMailboxes();
  return !failure;
}

/** Return a mailbox and its subfolders as the server has them now, the deepest first. @param {string} id */
async function loadTree(id) {
  await awaitReload(loadMailboxes());
  const top = state.mailboxes.get(id);
  return top ? [top, ...listSubfolders(top).map(({ mailbox }) => mailbox)].reverse() : [];
}

/**
 * Return why a mailbox cannot be deleted with these subfolders; empty if it can.
 * @param {Mailbox} top @param {Mailbox[]} below
 */
function findObstacle(top, below) {
  if (below.length && isOfOthers(top)) return t("mailboxes.tree-of-others", { name: top.name });
  const special = below.filter(({ role }) => role).map(mailboxLabel);
  return special.length ? t("mailboxes.tree-with-role", { name: top.name, folders: listSome(special) }) : "";
}

/** @param {Mailbox} top @param {Mailbox[]} tree */
function writeQuestion({ name }, tree) {
  if (tree.length === 1) return t("mailboxes.confirm-delete", { name });
  const folders = t("mailboxes.subfolders", { count: tree.length - 1 });
  const messages = t("mailboxes.count", { count: tree.reduce((sum, one) => sum + one.totalEmails, 0) });
  return t("mailboxes.confirm-delete-tree", { name, folders, messages });
}

/**
 * Return the ids of the mailboxes that the user agrees to delete. He is asked again if they change during the question.
 * @param {Mailbox} top
 */
async function confirmTree(top) {
  for (let agreed = ""; ; ) {
    const tree = await loadTree(top.id);
    const obstacle = tree.length ? findObstacle(top, tree.slice(0, -1)) : t("error.notFound");
    if (obstacle) {
      notify({ text: obstacle, isLasting: true });
      return [];
    }
    const ids = tree.map(({ id }) => id);
    if (String(ids.toSorted()) === agreed) return ids;
    if (!(await askToConfirm(writeQuestion(top, tree), t("action.delete")))) return [];
    agreed = String(ids.toSorted());
  }
}

/** Delete a mailbox with its messages and subfolders, after a question. Its owner can undo that. @param {Mailbox} mailbox */
export async function deleteMailbox(mailbox) {
  const ids = await confirmTree(mailbox);
  if (!ids.length) return;
  await updateRuleMailboxes();
  try {
    // The server refuses a mailbox that still has subfolders, so a part that fails leaves the tree whole above it.
    const parts = splitForCalls(ids).map((destroy) => ["Mailbox/set", { destroy, onDestroyRemoveEmails: true }]);
    const answers = await callEach(.../** @type {[string, object][]} */ (parts));
    const destroyed = answers.flatMap((answer) => answer.destroyed ?? []);
    const refusal = answers.map(findRefusal).find(Boolean);
    const part = destroyed.length ? t("mailboxes.partly-deleted", { name: mailbox.name }) : "";
    const text = refusal ? `${part} ${describeFailure(refusal)}`.trim() : t("mailboxes.deleted", { name: mailbox.name });
    if (isOfOthers(mailbox) || !destroyed.length) notify({ text });
    else offerUndo(text, () => restoreMailboxes({ ids: destroyed, exact: true }), { isLasting: Boolean(refusal) });
  } catch (error) {
    notify({ text: describeFailure(error) });
  }
  await awaitReload(loadMailboxes());
}
