// Shares a mailbox with other users and groups of the domain (RFC 9670).

import { call, capability, changeObjects, from } from "../jmap/connection.js";
import { html, live, nothing, repeat } from "../templates.js";
import { describeFailure, splitForCalls } from "../mail/changes.js";
import { loadMailboxes, mailboxLabel, ownerName } from "../mail/mailboxes.js";
import { changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import { dialog, openDialog } from "../views/dialog.js";
import { actOnce } from "../views/gestures.js";
import { icon } from "../views/icons.js";
import { awaitReload } from "./section.js";

const PAUSE = 200; // milliseconds without a key until people are searched
const FOUND_MAX = 6;
const PROPERTIES = ["type", "name", "email"];

const READ = ["mayReadItems", "maySetSeen"];
const CHANGE = ["mayAddItems", "mayRemoveItems", "maySetKeywords", "mayCreateChild", "mayRename", "mayDelete", "maySubmit"];
const EDIT = [...READ, ...CHANGE];
/** The rights of each level: those of `read`, `write` and `all` in `sora-admin acl`. */
const LEVELS = { read: READ, edit: EDIT, manage: [...EDIT, "mayShare"] };

const makeRights = (level) => Object.fromEntries(LEVELS.manage.map((right) => [right, LEVELS[level].includes(right)]));

/** Return the level that has exactly these rights; "other" if another program has given others. */
function findLevel(rights) {
  const isSame = (level) => LEVELS.manage.every((right) => Boolean(rights[right]) === LEVELS[level].includes(right));
  return Object.keys(LEVELS).find(isSame) ?? "other";
}

function describePrincipal({ id, name, email }) {
  if (id === "everyone") return t("sharing.everyone", { name });
  return email ?? t("sharing.group", { name });
}

/** The dialog for one mailbox. Each change is stored at once. */
class SharingDialog {
  constructor(mailboxId) {
    this.mailboxId = mailboxId;
    /** Users and groups by their ids. */
    this.principals = new Map();
    this.typed = "";
    /** What the search has found; null: nothing was searched. */
    this.found = null;
    this.timer = 0;
    this.failure = "";
  }

  get mailbox() {
    return state.mailboxes.get(this.mailboxId);
  }

  /** Run a function that calls the server, and show its failure in the dialog, which covers the notices. */
  async attempt(act) {
    this.failure = "";
    await act().catch((error) => (this.failure = describeFailure(error)));
    changed();
  }

  async loadNames() {
    for (const ids of splitForCalls(Object.keys(this.mailbox.shareWith ?? {}))) {
      const [answer] = await call(["Principal/get", { ids, properties: PROPERTIES }]);
      for (const one of answer.list) this.principals.set(one.id, one);
    }
  }

  async search() {
    clearTimeout(this.timer);
    const text = this.typed.trim();
    const [query, answer] = await call(
      ["Principal/query", { filter: { text }, sort: [{ property: "name" }], limit: 10 * FOUND_MAX }],
      ["Principal/get", { "#ids": from(0, "/ids"), properties: PROPERTIES }],
    );
    if (text !== this.typed.trim()) return;
    for (const one of answer.list) this.principals.set(one.id, one);
    const self = capability("principals").currentUserPrincipalId;
    const isNew = (one) => one.id !== self && one.email !== ownerName(this.mailbox) && !this.mailbox.shareWith?.[one.id];
    this.found = text ? query.ids.map((id) => this.principals.get(id)).filter(isNew) : null;
  }

  type(text) {
    Object.assign(this, { typed: text, found: null });
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.attempt(() => this.search()), PAUSE);
    changed();
  }

  /** Add the user whose address was typed, or the only one that was found. */
  async submit() {
    await this.search();
    const exact = this.found?.find((one) => one.email === this.typed.trim().toLowerCase());
    const chosen = exact ?? (this.found?.length === 1 && this.found[0].email ? this.found[0] : null);
    if (chosen) await this.add(chosen.id);
  }

  async add(id) {
    await this.setLevel(id, "read");
    Object.assign(this, { typed: "", found: null });
  }

  /** Give a principal the rights of a level; null: none. */
  async setLevel(id, level) {
    const rights = level && makeRights(level);
    await loadMailboxes();
    // A patch of one member leaves what others change meanwhile, but needs a property that is not null.
    const patch = this.mailbox?.shareWith ? { [`shareWith/${id}`]: rights } : { shareWith: rights && { [id]: rights } };
    await changeObjects(["Mailbox/set", { update: { [this.mailboxId]: patch } }]);
    await awaitReload(loadMailboxes());
  }

  drawShare([id, rights]) {
    const name = this.principals.has(id) ? describePrincipal(this.principals.get(id)) : "…";
    const level = findLevel(rights);
    const levels = [...Object.keys(LEVELS), ...(level === "other" ? [level] : [])];
    const change = (chosen) => this.attempt(() => this.setLevel(id, chosen));
    return html`<li>
      <span class="name">${name}</span>
      <select aria-label=${t("sharing.rights", { name })} @change=${(event) => change(event.target.value)}>
        ${levels.map((one) => html`<option value=${one} ?disabled=${one === "other"} .selected=${live(one === level)}>
          ${t(`level.${one}`)}
        </option>`)}
      </select>
      <button type="button" class="quiet" title=${t("sharing.remove", { name })} @click=${() => change(null)}>
        ${icon("close")}<span class="spoken">${t("sharing.remove", { name })}</span>
      </button>
    </li>`;
  }

  drawFound() {
    if (!this.found) return nothing;
    if (!this.found.length) return html`<p class="about">${t("sharing.nobody-found")}</p>`;
    return this.found.slice(0, FOUND_MAX).map(
      (one) => html`<button type="button" class="named" @click=${() => this.attempt(() => this.add(one.id))}>
        ${icon("plus")}${describePrincipal(one)}
      </button>`,
    );
  }

  draw() {
    if (!this.mailbox) return nothing;
    const shares = Object.entries(this.mailbox.shareWith ?? {});
    const submit = actOnce(() => this.attempt(() => this.submit()));
    const content = html`<form class="sharing" @submit=${submit}>
      <label>
        ${t("sharing.add")}
        <input type="text" autofocus autocomplete="off" autocapitalize="off" placeholder=${t("sharing.add-hint")}
          .value=${live(this.typed)} @input=${(event) => this.type(event.target.value)}>
      </label>
      <div class="found" aria-live="polite">${this.drawFound()}</div>
      ${this.failure ? html`<p class="complaint" role="alert">${this.failure}</p>` : nothing}
      <ul>${repeat(shares, ([id]) => id, (share) => this.drawShare(share))}</ul>
      <p class="about">${t(shares.length ? "sharing.about" : "sharing.none")}</p>
    </form>`;
    return dialog(t("sharing.title", { name: mailboxLabel(this.mailbox) }), content);
  }
}

/** Show who has rights in a mailbox, and let the user change that. @param {import("../jmap/types.js").Mailbox} mailbox */
export function shareMailbox(mailbox) {
  const sharing = new SharingDialog(mailbox.id);
  sharing.attempt(() => sharing.loadNames());
  openDialog(() => sharing.draw());
}
