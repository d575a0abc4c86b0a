// What the dialogs for sharing and for moving know of shares: their levels, their principals, and where copies come from.

import { accountOf, call } from "../jmap/connection.js";
import { splitForCalls } from "../mail/changes.js";
import { state } from "../store.js";
import { t } from "../texts/texts.js";

/** @typedef {import("../jmap/types.js").Mailbox} Mailbox */
/** @typedef {{id: string, name: string, email: string | null}} Principal */

export const PRINCIPAL_PROPERTIES = ["type", "name", "email"];

const READ = ["mayReadItems", "maySetSeen"];
const CHANGE = ["mayAddItems", "mayRemoveItems", "maySetKeywords", "mayCreateChild", "mayRename", "mayDelete", "maySubmit"];
const EDIT = [...READ, ...CHANGE];
/** The rights of each level: those of `read`, `write` and `all` in `sora-admin acl`. @type {Record<string, string[]>} */
export const LEVELS = { read: READ, edit: EDIT, manage: [...EDIT, "mayShare"] };

/**
 * Return the level that has exactly these rights; "other" if another program has given others. A reader may lack one.
 * @param {Record<string, boolean>} rights
 */
export function findLevel(rights) {
  /** @param {string} level */
  const isSame = (level) =>
    LEVELS.manage.every(
      (right) => Boolean(rights[right]) === LEVELS[level].includes(right) || (level === "read" && right === "maySetSeen"),
    );
  return Object.keys(LEVELS).find(isSame) ?? "other";
}

/** @param {Principal} principal */
export function describePrincipal({ id, name, email }) {
  if (id === "everyone") return t("sharing.everyone", { name });
  return email ?? t("sharing.group", { name });
}

/** The shares of the account that has a mailbox, beyond what `state` knows of them. */
export class AccountShares {
  /** Users and groups by their ids. @type {Map<string, Principal>} */
  principals = new Map();
  /** By mailbox and principal. @type {Map<string, Record<string, {hasOwnMarks: boolean, originId: string | null}> | null>} */
  details = new Map();

  /** @param {string} mailboxId */
  constructor(mailboxId) {
    this.accountId = accountOf(mailboxId);
  }

  async loadDetails() {
    const [answer] = await call(["Mailbox/get", { accountId: this.accountId, ids: null, properties: ["shareDetails"] }]);
    this.details = new Map(answer.list.map((/** @type {any} */ one) => [one.id, one.shareDetails]));
  }

  async loadNames() {
    const mailboxes = [...state.mailboxes.values()].filter((one) => accountOf(one.id) === this.accountId);
    const named = new Set(mailboxes.flatMap((one) => Object.keys(one.shareWith ?? {})));
    for (const ids of splitForCalls([...named])) {
      const [answer] = await call(["Principal/get", { ids, properties: PRINCIPAL_PROPERTIES }]);
      for (const one of answer.list) this.principals.set(one.id, one);
    }
  }

  load() {
    return Promise.all([this.loadNames(), this.loadDetails()]);
  }

  /** @param {string} id */
  namePrincipal(id) {
    const principal = this.principals.get(id);
    return principal ? describePrincipal(principal) : "…";
  }

  /**
   * Return the ids of the mailboxes by which a principal's right was copied into one, the nearest first.
   * @param {string} mailboxId
   * @param {string} principalId
   */
  listOrigins(mailboxId, principalId) {
    const origins = new Set([mailboxId]);
    for (const id of origins) origins.add(this.details.get(id)?.[principalId]?.originId ?? id);
    return [...origins].slice(1);
  }
}
