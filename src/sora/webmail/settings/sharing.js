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
import { listSome } from "./access-entries.js";
import { awaitReload } from "./section.js";

const PAUSE = 200; // milliseconds without a key until people are searched
const FOUND_MAX = 6;
const PROPERTIES = ["type", "name", "email"];

const ACCOUNT = "urn:sora:params:jmap:account";

const READ = ["mayReadItems", "maySetSeen"];
const CHANGE = ["mayAddItems", "mayRemoveItems", "maySetKeywords", "mayCreateChild", "mayRename", "mayDelete", "maySubmit"];
const EDIT = [...READ, ...CHANGE];
/** The rights of each level: those of `read`, `write` and `all` in `sora-admin acl`. */
const LEVELS = { read: READ, edit: EDIT, manage: [...EDIT, "mayShare"] };

/** Whether a reader with the right to set read marks changes those of everybody else. */
const hasCommonMarks = () => !capability(ACCOUNT).hasOwnReadMarks;

function makeRights(level) {
  const rights = Object.fromEntries(LEVELS.manage.map((right) => [right, LEVELS[level].includes(right)]));
  return level === "read" && hasCommonMarks() ? { ...rights, maySetSeen: false } : rights;
}

/** Return the level that has exactly these rights; "other" if another program has given others. A reader may lack one. */
function findLevel(rights) {
  const isSame = (level) =>
    LEVELS.manage.every(
      (right) => Boolean(rights[right]) === LEVELS[level].includes(right) || (level === "read" && right === "maySetSeen"),
    );
  return Object.keys(LEVELS).find(isSame) ?? "other";
}

/** Return the subfolders in which a principal has a right that it lacks in the mailbox itself, by the principal's id. */
function findWiderShares(top) {
  const children = new Map([...state.mailboxes.keys()].map((id) => [id, []]));
  for (const one of state.mailboxes.values()) children.get(one.parentId)?.push(one);
  const wider = new Map();
  const waiting = [[top, ""]];
  for (const [parent, path] of waiting) {
    for (const mailbox of children.get(parent.id) ?? []) {
      waiting.push([mailbox, `${path}${mailbox.name}/`]);
      for (const [id, rights] of Object.entries(mailbox.shareWith ?? {})) {
        if (!LEVELS.manage.some((right) => rights[right] && !top.shareWith?.[id]?.[right])) continue;
        if (!wider.has(id)) wider.set(id, []);
        wider.get(id).push(path + mailbox.name);
      }
    }
  }
  return wider;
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
    /** The same with those who have rights already. */
    this.matches = [];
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
    const named = new Set([...Object.keys(this.mailbox.shareWith ?? {}), ...findWiderShares(this.mailbox).keys()]);
    for (const ids of splitForCalls([...named])) {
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
    const isNew = (one) => one.email !== ownerName(this.mailbox) && !this.mailbox.shareWith?.[one.id];
    this.matches = query.ids.map((id) => this.principals.get(id)).filter((one) => one.id !== self);
    this.found = text ? this.matches.filter(isNew) : null;
  }

  type(text) {
    Object.assign(this, { typed: text, found: null });
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.attempt(() => this.search()), PAUSE);
    changed();
  }

  /** Add the user whose address was typed, or the only one with a part of a name. An address never means a similar one. */
  async submit() {
    await this.search();
    const text = this.typed.trim().toLowerCase();
    const isMeant = ({ email }) => !text.includes("@") || (text.endsWith("@") ? email?.startsWith(text) : email === text);
    const meant = this.matches.filter(isMeant);
    const chosen = meant.length === 1 && meant[0].email && this.found?.includes(meant[0]) ? meant[0] : null;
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

  namePrincipal(id) {
    return this.principals.has(id) ? describePrincipal(this.principals.get(id)) : "…";
  }

  /** Return what the rows do not show: readers who change the read marks, and subfolders that are open to more. */
  drawRemarks(shares, wider) {
    const markers = shares.filter(([, rights]) => hasCommonMarks() && rights.maySetSeen && findLevel(rights) === "read");
    return [
      markers.map(
        ([id]) => html`<p class="about">${t("sharing.marks-read", { name: this.namePrincipal(id) })}
          <button type="button" class="named" @click=${() => this.attempt(() => this.setLevel(id, "read"))}>
            ${t("sharing.stop-marking")}
          </button></p>`,
      ),
      [...wider].map(
        ([id, paths]) => html`<p class="about" role="status">
          ${t("sharing.below", { name: this.namePrincipal(id), folders: listSome(paths) })}</p>`,
      ),
    ];
  }

  drawShare([id, rights]) {
    const name = this.namePrincipal(id);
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
    const wider = findWiderShares(this.mailbox);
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
      ${this.drawRemarks(shares, wider)}
      <p class="about">${t(shares.length || wider.size ? "sharing.about" : "sharing.none")}</p>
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
