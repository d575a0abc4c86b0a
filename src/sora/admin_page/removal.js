// Removes a message from all accounts, and undoes such removals.

import { awaitReload, call, getDomain, takeWarnings } from "./calls.js";
import { field, item, itemList, rowButton } from "./controls.js";
import { askToConfirm, changed, completeTarget, dialog, DialogNews, doing, mayChange, openDialog, sentence, when } from "./page.js";
import { nameMailbox } from "./webmail/settings/access-entries.js";
import { html, live } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";
import { mediumDate } from "./webmail/times.js";

/**
 * @typedef {{id: string, email: string, mailbox: string, is_read: boolean, is_answered: boolean, is_deleted: boolean}} Copy
 * @typedef {{sender: string, author: string, subject: string, copies: Copy[], removed: Copy[], without_copy: string[]}} Group
 * @typedef {{email: string, author: string, to: string[]}} PassedMessage
 * @typedef {{copies: number, accounts: number, read: number, answered: number}} Totals
 * @typedef {{groups: Group[], passed_on: PassedMessage[], waiting: PassedMessage[], totals: Totals, traced_since: string | null}} Preview
 * @typedef {{sender?: string, message_id?: string, since: string}} Conditions
 * @typedef {{id: string, at: string, by: string, copies: number, subject: string}} Removal
 */

/** @param {Copy} copy */
function copyRow({ email, mailbox, is_read, is_answered, is_deleted }) {
  const marks = [is_read && t("removal.read"), is_answered && t("removal.answered"), is_deleted && t("removal.deleted")];
  return item(email, [nameMailbox(mailbox), ...marks].filter(Boolean).join(" · "));
}

/** @param {Copy[]} copies */
function describeCounts(copies) {
  const [read, answered] = [copies.filter((one) => one.is_read).length, copies.filter((one) => one.is_answered).length];
  return t("removal.counts", { number: copies.length, read, answered });
}

/** @param {string} title @param {PassedMessage[]} messages */
function passedList(title, messages) {
  const rows = messages.map(({ email, author, to }) => item(to.join(", "), t("removal.through", { author, email })));
  return when(rows.length, () => html`<h3>${title}</h3>${itemList(rows)}`);
}

/** @param {Conditions} sought */
function conditionList({ sender, message_id, since }) {
  const named = [[t("trace.sender"), sender], ["Message-ID", message_id], [t("removal.since"), since && mediumDate(since)]];
  return html`<div id="removal-conditions"><p>${t("removal.sought")}</p>
    <dl class="plan">${named.map(([name, value]) => when(value, () => html`<div><dt>${name}</dt><dd>${value}</dd></div>`))}</dl></div>`;
}

class RemovalDialog {
  news = new DialogNews();
  /** @type {Set<Group>} */
  picked = new Set();
  /** The groups whose copies are listed. There may be thousands. @type {Set<Group>} */
  unfolded = new Set();

  /** @param {Conditions} sought @param {Preview} preview @param {() => Promise<unknown>} onChanged */
  constructor(sought, preview, onChanged) {
    this.sought = sought;
    this.preview = preview;
    this.onChanged = onChanged;
  }

  /** The news stand below the groups, which may be long. @param {string} text @param {boolean} isWrong */
  tell = (text, isWrong) => {
    this.news.tell(text, isWrong);
    if (text) requestAnimationFrame(() => document.getElementById("removal-news")?.scrollIntoView({ block: "center" }));
  };

  remove = doing(async () => {
    const copies = [...this.picked].flatMap((group) => group.copies.map((copy) => copy.id));
    if (!(await askToConfirm(t("removal.ask", { number: copies.length }), t("remove"), t("removal.about")))) return "";
    const done = await call("removeMessages", this.sought, { body: { copies } });
    this.picked.clear();
    await awaitReload(Promise.all([this.reload(), this.onChanged()]));
    const missed = done.missed ? t("removal.missed", { number: done.missed }) : "";
    return [t("removal.done", { number: done.copies }), missed, ...takeWarnings()].filter(Boolean).join(" ");
  }, this.tell);

  async reload() {
    this.preview = await call("messageCopies", this.sought);
    this.unfolded.clear();
  }

  /** @param {Group} group */
  groupCard(group) {
    const { sender, author, subject, copies, removed, without_copy } = group;
    const toggle = (/** @type {Set<Group>} */ groups) => () => {
      if (!groups.delete(group)) groups.add(group);
      changed();
    };
    return html`<li class="card story">
      <label class="choice"><input type="checkbox" ?disabled=${!copies.length || !mayChange()}
        .checked=${live(this.picked.has(group))} @change=${toggle(this.picked)}><b><bdi>${subject || "–"}</bdi></b></label>
      <p>${sentence("removal.from", { author: author || "–", sender: sender || t("trace.no-sender") })}</p>
      <p><button type="button" class="link" aria-expanded=${String(this.unfolded.has(group))}
        @click=${toggle(this.unfolded)}>${copies.length || !removed.length ? describeCounts(copies) : ""}
        ${removed.length ? `${t("removal.earlier")} ${describeCounts(removed)}` : ""}</button></p>
      ${when(this.unfolded.has(group), () => html`${itemList(copies.map(copyRow))}
        ${when(removed.length, () => html`<p class="about">${t("removal.earlier")}</p>${itemList(removed.map(copyRow))}`)}`)}
      ${when(without_copy.length, () => html`<p class="about">${t("removal.without", { list: without_copy.join(", ") })}</p>`)}
    </li>`;
  }

  allCard() {
    const { groups, totals } = this.preview;
    const filled = groups.filter((group) => group.copies.length);
    const isAll = this.picked.size === filled.length;
    const toggle = () => {
      this.picked = new Set(isAll ? [] : filled);
      changed();
    };
    return when(filled.length > 1, () => html`<label class="choice"><input type="checkbox" id="all-groups" ?disabled=${!mayChange()}
      .checked=${live(isAll)} .indeterminate=${live(!isAll && this.picked.size > 0)} @change=${toggle}><b>${t("removal.all")}</b></label>
      <p id="removal-totals">${t("removal.totals", { ...totals, groups: filled.length })}</p>`);
  }

  view = () => {
    const { groups, passed_on, waiting, traced_since } = this.preview;
    return dialog(
      t("removal.title"),
      html`${conditionList(this.sought)}<p>${t(groups.length ? "removal.pick" : "nothing-found")}</p>
        ${this.allCard()}
        <ul id="copy-groups" class="lines">${groups.map((group) => this.groupCard(group))}</ul>
        ${passedList(t("removal.left"), passed_on)}${passedList(t("removal.waiting"), waiting)}
        ${traced_since && html`<p class="about">${t("removal.reach", { date: mediumDate(traced_since) })}</p>`}
        ${this.news.view("removal-news")}
        ${when(mayChange(), () => html`<div class="buttons"><button type="button" id="remove-copies" class="primary"
          ?disabled=${!this.picked.size} @click=${this.remove}>${t("removal.do")}</button></div>`)}`,
      { kind: "guide" },
    );
  };
}

/**
 * Show the copies that a search of the trace leads to. Its recipient has only helped to find the message.
 * @param {Conditions} search
 * @param {() => Promise<unknown>} onChanged
 */
export async function openRemoval({ sender, message_id, since }, onChanged) {
  const sought = { sender, message_id, since };
  openDialog(new RemovalDialog(sought, await call("messageCopies", sought), onChanged).view);
}

/** Show the removals that can be undone. @param {() => Promise<unknown>} onChanged */
export async function openRemovals(onChanged) {
  const [news, form] = [new DialogNews(), { email: "" }];
  /** @type {Removal[]} */
  let removals = [];
  /** The copies of the removals whose accounts are listed, by id. @type {Map<string, Copy[]>} */
  const unfolded = new Map();
  const toggle = async (/** @type {Removal} */ { id }) => {
    if (!unfolded.delete(id)) unfolded.set(id, (await call("removal", {}, { ids: [id] })).copies);
    return "";
  };
  const load = async () => void ({ removals } = await call("removals"));
  const undo = async (/** @type {Removal} */ { id, subject }) => {
    const typed = form.email.trim().replace(/^.*<(.+)>$/, "$1");
    const email = typed && completeTarget(typed, getDomain());
    if (!(await askToConfirm(t(email ? "removal.undo-one" : "removal.undo-all", { email }), t("restore"), subject))) return "";
    const done = await call("undoRemoval", {}, { ids: [id], body: email ? { email } : {} });
    await awaitReload(Promise.all([load(), onChanged()]));
    const failures = done.failures.map((/** @type {Record<string, string>} */ one) => t("removal.unrestored", one));
    const deleted = done.deleted ? [t("removal.deleted-again", { number: done.deleted })] : [];
    unfolded.delete(id);
    return [t("removal.undone", { number: done.copies }), ...deleted, ...failures, ...takeWarnings()].join(" ");
  };
  const row = (/** @type {Removal} */ one) =>
    item(
      one.subject || "–",
      html`${t("removal.row", { date: mediumDate(one.at), who: one.by, number: one.copies })}
        <button type="button" class="link" aria-expanded=${String(unfolded.has(one.id))}
          @click=${doing(() => toggle(one), news.tell)}>${t("removal.accounts")}</button>
        ${when(unfolded.has(one.id), () => itemList((unfolded.get(one.id) ?? []).map(copyRow)))}`,
      rowButton(t("restore"), one.subject, doing(() => undo(one), news.tell)),
    );
  await load();
  openDialog(() =>
    dialog(
      t("removal.list"),
      html`${when(removals.length && mayChange(), () => field(t("removal.only"), form, "email", { id: "undo-for" }))}
        <div id="removals">${itemList(removals.map(row), t("removal.none"))}</div>${news.view("removal-news")}`,
      { kind: "guide" },
    ),
  );
}
