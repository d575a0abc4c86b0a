// The user's mailboxes and those that others share: their order, names, roles and rights.

import { decodeDomain } from "../content/domain-spellings.js";
import { t } from "../texts/texts.js";
import { changed, findStates, state } from "../store.js";
import { accountId, accountOf, callEach, capability, changeObjects, listAccounts, MethodError } from "../jmap/connection.js";

/** The order of mailboxes with a role; all others follow by name. */
const ROLES = ["inbox", "drafts", "sent", "archive", "junk", "trash"];

/** Read all mailboxes of all accounts. */
export async function loadMailboxes() {
  const accounts = listAccounts().map(({ id }) => id);
  const most = capability("core").maxCallsInRequest;
  const answers = [];
  for (let first = 0; first < accounts.length; first += most) {
    const calls = accounts.slice(first, first + most).map((id) => ["Mailbox/get", { accountId: id, ids: null }]);
    answers.push(...(await callEach(...calls)));
  }
  if (answers[0] instanceof MethodError) throw answers[0];
  // Another account may have stopped sharing since the session was read.
  const read = answers.filter((answer) => !(answer instanceof MethodError));
  for (const id of state.jmapStates.keys()) if (!accounts.includes(id)) state.jmapStates.delete(id);
  for (const answer of read) findStates(answer.accountId).Mailbox = answer.state;
  state.mailboxes = new Map(read.flatMap((answer) => answer.list).map((mailbox) => [mailbox.id, mailbox]));
  changed();
}

/** Whether a mailbox, Email or conversation belongs to another account than the user's. */
export function isOfOthers({ id }) {
  return accountOf(id) !== accountId();
}

/** Return the mailbox with a role, such as "archive": the user's own one, unless another account is given. */
export function findRole(role, account) {
  for (const mailbox of state.mailboxes.values()) {
    if (mailbox.role === role && accountOf(mailbox.id) === (account ?? accountId())) return mailbox;
  }
  return undefined;
}

/** Return the mailbox that the address of the page names; the inbox if it names none. */
export function openMailbox() {
  return state.route.page === "mail" ? (state.mailboxes.get(state.route.mailbox) ?? findRole("inbox")) : undefined;
}

/** Return the name of a mailbox in the user's language. */
export function mailboxName(mailbox) {
  return mailbox.role ? t(`mailbox.${mailbox.role}`) : mailbox.name;
}

/** Return the name of the account that has a mailbox or an Email: an address, or a domain. */
export function ownerName({ id }) {
  return listAccounts().find((account) => account.id === accountOf(id))?.name ?? "";
}

/** Return the names of a mailbox and of all above it; for a shared one, the first is that of its account. */
function listLevels(mailbox, name) {
  const parent = state.mailboxes.get(mailbox.parentId);
  const above = parent ? listLevels(parent, name) : isOfOthers(mailbox) ? [ownerName(mailbox)] : [];
  return [...above, name(mailbox)];
}

/** Return the name of a mailbox with those above it, as other programs and filters write it. */
export function mailboxPath(mailbox) {
  return listLevels(mailbox, (one) => one.name).join("/");
}

/** Return the name of a mailbox with those above it, in the user's language. */
export function mailboxLabel(mailbox) {
  const [first, ...others] = listLevels(mailbox, mailboxName);
  return [isOfOthers(mailbox) ? decodeDomain(first) : first, ...others].join(" / ");
}

function rank(mailbox) {
  const place = ROLES.indexOf(mailbox.role);
  return place < 0 ? ROLES.length : place;
}

const names = new Intl.Collator(undefined, { numeric: true });

/** Return the mailboxes of an account in the order in which they are shown, each with how deep it lies below others. */
export function listMailboxTree(account = accountId()) {
  const all = [...state.mailboxes.values()].filter((one) => accountOf(one.id) === account);
  all.sort((a, b) => rank(a) - rank(b) || a.sortOrder - b.sortOrder || names.compare(a.name, b.name));
  const below = new Map(all.map((one) => [one.id, []]));
  const top = [];
  for (const one of all) (below.get(one.parentId) ?? top).push(one);
  const descend = (mailboxes, depth) =>
    mailboxes.flatMap((mailbox) => [{ mailbox, depth }, ...descend(below.get(mailbox.id), depth + 1)]);
  return descend(top, 0);
}

/** Return the mailboxes of all accounts in order, the user's own first. */
export function listAllMailboxes() {
  return listAccounts().flatMap(({ id }) => listMailboxTree(id).map(({ mailbox }) => mailbox));
}

/** Return the mailboxes below one, level by level, each with its path from there. */
export function listSubfolders(top) {
  const children = Map.groupBy(state.mailboxes.values(), (one) => one.parentId);
  const found = [{ mailbox: top, path: "" }];
  for (const { mailbox: parent, path } of found)
    for (const mailbox of children.get(parent.id) ?? []) found.push({ mailbox, path: `${path && `${path}/`}${mailbox.name}` });
  return found.slice(1);
}

/** Return the member of `myRights` that setting a keyword needs. */
export function findKeywordRight(keyword) {
  return keyword === "$seen" ? "maySetSeen" : "maySetKeywords";
}

/** Whether the user has a right, such as "maySetSeen", in all mailboxes of an Email. */
export function hasRight(email, right) {
  return Object.keys(email.mailboxIds ?? {}).every((id) => state.mailboxes.get(id)?.myRights[right] !== false);
}

/** Whether the server lets users share mailboxes, and this user may share this one. */
export function mayShare(mailbox) {
  return Boolean(mailbox.myRights.mayShare && capability("mail:share").mayShareMailboxes);
}

/**
 * Create a mailbox, and return it. If the server's answer is lost, the list of mailboxes tells whether it was made.
 * @param {{name: string, parentId: string | null}} place
 */
export async function createMailbox({ name, parentId }, account = accountOf(parentId ?? "")) {
  const known = new Set(state.mailboxes.keys());
  const create = { mailbox: { name, parentId, isSubscribed: true } };
  const isMeant = (one) => !known.has(one.id) && accountOf(one.id) === account && one.parentId === parentId && one.name === name;
  try {
    const [{ created }] = await changeObjects(["Mailbox/set", { accountId: account, create }]);
    await loadMailboxes().catch(() => {});
    return state.mailboxes.get(created.mailbox.id);
  } catch (error) {
    await loadMailboxes().catch(() => {});
    const made = [...state.mailboxes.values()].find(isMeant);
    if (!made) throw error;
    return made;
  }
}
