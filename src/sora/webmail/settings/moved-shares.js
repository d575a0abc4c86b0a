// A move changes no right. So the dialog says who can read the mailbox afterwards, and offers to share it like its new parent.

import { splitId } from "../jmap/account-ids.js";
import { html, live, nothing } from "../templates.js";
import { describeFailure } from "../mail/changes.js";
import { listSubfolders, mailboxLabel, mayShare } from "../mail/mailboxes.js";
import { changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import { listSome } from "./access-entries.js";
import { AccountShares, findLevel } from "./shares.js";

/** @typedef {import("../jmap/types.js").Mailbox} Mailbox */

/** Return the level of a principal in a mailbox, or nothing. @param {Mailbox | undefined} mailbox @param {string} id */
function getLevel(mailbox, id) {
  const rights = mailbox?.shareWith?.[id];
  return rights ? findLevel(rights) : "";
}

/** The shares of a mailbox and its subfolders, beside those of the parent that the user has chosen for it. */
export class MovedShares {
  isTicked = false;
  failure = "";
  /** @type {Promise<unknown> | null} */
  loading = null;

  /** @param {Mailbox} mailbox */
  constructor(mailbox) {
    this.mailbox = mailbox;
    this.parentId = mailbox.parentId;
    this.shares = new AccountShares(mailbox.id);
  }

  /** The mailbox and its subfolders, as far as the user may see their shares. @returns {Mailbox[]} */
  get tree() {
    const top = state.mailboxes.get(this.mailbox.id);
    return top ? [top, ...listSubfolders(top).map(({ mailbox }) => mailbox)].filter(mayShare) : [];
  }

  /** @returns {Mailbox | undefined} */
  get parent() {
    return state.mailboxes.get(this.parentId ?? "");
  }

  /** Return the mailboxes of the tree, each with a principal whose level there is not that in the new parent. */
  listDifferences() {
    const { parent } = this;
    if (this.parentId === this.mailbox.parentId || !mayShare(this.mailbox) || (parent && !mayShare(parent))) return [];
    return this.tree.flatMap((mailbox) =>
      Object.keys({ ...mailbox.shareWith, ...parent?.shareWith })
        .filter((id) => getLevel(mailbox, id) !== getLevel(parent, id))
        .map((id) => ({ mailbox, id })),
    );
  }

  /** Whether sharing like the parent would change something. It keeps the rights that were set within the tree. */
  get canFollowParent() {
    const ids = new Set(this.tree.map(({ id }) => id));
    const isFromOutside = (/** @type {string} */ origin) => !ids.has(origin);
    return this.listDifferences().some(
      ({ mailbox, id }) => !getLevel(mailbox, id) || this.shares.listOrigins(mailbox.id, id).some(isFromOutside),
    );
  }

  /** @param {string | null} parentId */
  chooseParent(parentId) {
    Object.assign(this, { parentId, isTicked: false });
    if (this.listDifferences().length)
      this.loading ??= this.shares.load().catch((error) => (this.failure = describeFailure(error))).then(changed);
    changed();
  }

  /** Return the property of a patch that shares a mailbox like the new parent; null unless the user wants that. */
  makeCopyShares() {
    return this.isTicked && this.canFollowParent ? { from: this.parentId && splitId(this.parentId).plain } : null;
  }

  /**
   * Return the new parent's principals that must be copied before the former shares end. A member of a group would otherwise
   * lose the subfolders for a moment, and get them back with the owner's read marks.
   */
  listEarlyPrincipals() {
    const [top, ...below] = this.tree;
    const [former, coming] = [top, this.parent].map((mailbox) => Object.keys(mailbox?.shareWith ?? {}));
    return below.length && former.some((id) => !coming.includes(id)) ? coming.filter((id) => !former.includes(id)) : [];
  }

  /** Return a sentence that names all who have rights in some mailboxes. @param {string} name @param {Mailbox[]} mailboxes */
  describeReaders(name, mailboxes) {
    const readers = mailboxes.flatMap((mailbox) =>
      Object.keys(mailbox.shareWith ?? {}).map(
        (id) => `${this.shares.namePrincipal(id)} (${t(`level.${getLevel(mailbox, id)}`)})`,
      ),
    );
    if (!readers.length) return t("sharing.with-nobody", { name });
    return t("sharing.with", { name, readers: listSome([...new Set(readers)]) });
  }

  /** Return who has rights in the mailbox now, and who has them in subfolders if those differ. */
  describeTree() {
    const [top, ...below] = this.tree;
    if (!top) return "";
    const differs = (/** @type {Mailbox} */ one) =>
      Object.keys({ ...one.shareWith, ...top.shareWith }).some((id) => getLevel(one, id) !== getLevel(top, id));
    const others = below.filter(differs);
    const sentence = this.describeReaders(top.name, [top]);
    return others.length ? `${sentence} ${this.describeReaders(listSome(others.map(({ name }) => name)), others)}` : sentence;
  }

  draw() {
    if (!this.listDifferences().length) return nothing;
    const { parent } = this;
    const take = (/** @type {{target: HTMLInputElement}} */ event) => {
      this.isTicked = event.target.checked;
      changed();
    };
    const offer = html`<label class="choice">
        <input type="checkbox" name="follow" .checked=${live(this.isTicked)} @change=${take}> ${t("sharing.like-parent")}
      </label>
      <p class="about">${t("sharing.like-parent-about")}</p>`;
    return html`<p class="about" role="status" dir="auto">
        ${this.isTicked ? "" : `${t("sharing.move-keeps")} ${this.describeTree()}`}
        ${parent ? this.describeReaders(mailboxLabel(parent), [parent]) : ""} ${this.failure}
      </p>
      ${this.canFollowParent ? offer : nothing}`;
  }
}
