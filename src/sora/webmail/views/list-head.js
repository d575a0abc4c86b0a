// What stands above the rows of a list: its name, what can be done to all or to the selected rows, and the progress of that.

import { decodeDomain } from "../content/domain-spellings.js";
import { destroyChoice } from "../actions/moving.js";
import { performOnMany } from "../actions/performing.js";
import { call } from "../jmap/connection.js";
import { holdKeysFor } from "../early-keys.js";
import { html, live, nothing } from "../templates.js";
import { reportFailure } from "../mail/changes.js";
import { ORDERS, readOrder, showsConversations } from "../mail/list-options.js";
import { chooseConversations, chooseOrder } from "../mail/lists.js";
import { isOfOthers, mailboxName, mayShare, openMailbox, ownerName } from "../mail/mailboxes.js";
import { marking } from "../mail/operations.js";
import { selectAll, selectNothing } from "../mail/selection.js";
import { loadModule } from "../modules.js";
import { go } from "../routes.js";
import { changed, state } from "../store.js";
import { locale, t } from "../texts/texts.js";
import { actionButton } from "./action-button.js";
import { dropMenu } from "./drop-menu.js";
import { nameSearch } from "./labels.js";
import { menuOpener } from "./menu.js";

const FOR_SELECTED = ["archive", "not-junk", "junk", "delete", "destroy", "move", "label", "mark-read", "mark-unread", "star"];

/** Mark all messages of the list as read: those of a mailbox, or those that a search has found. */
function markAllRead(source) {
  const filter = { operator: "AND", conditions: [state.list.filter, { notKeyword: "$seen" }] };
  const describe = (count) => t("many.read", { count });
  performOnMany({ source, filter, count: 0, areMessages: true }, marking("$seen", true), { describe });
}

/** Delete the messages of a mailbox for good: those that the question counts, and none that arrive later. */
async function emptyMailbox(source) {
  const filter = { inMailbox: source.id };
  const [{ ids: rows }] = await call(["Email/query", { filter }]);
  const question = t("list.confirm-empty", { count: rows.length, mailbox: mailboxName(source) });
  await destroyChoice({ source, filter, rows, count: rows.length, areMessages: true }, question);
}

/** Import the files that the user has chosen into the open mailbox. */
function importFiles({ target }) {
  const [files, mailbox] = [[...target.files], openMailbox()];
  target.value = "";
  if (files.length) reportFailure(loadModule("views/message-import.js").then((module) => module.importMessages(files, mailbox)));
}

function mailboxItems(mailbox) {
  const { myRights: rights, role } = mailbox;
  const edit = (act) => async () => act(await holdKeysFor(loadModule("settings/mailbox-editing.js")));
  const remove = async () => (await loadModule("settings/mailbox-deleting.js")).deleteMailbox(mailbox);
  const share = async () => (await holdKeysFor(loadModule("settings/sharing.js"))).shareMailbox(mailbox);
  const chooseFiles = () => document.querySelector("#message-files").click();
  const findDeleted = () => go({ page: "settings", query: "deleted" });
  return [
    mayShare(mailbox) && { text: t("sharing.share"), icon: "user", act: share },
    rights.mayCreateChild && { text: t("mailboxes.add-below"), icon: "plus", act: edit((it) => it.editMailbox(null, mailbox)) },
    !role && rights.mayRename && { text: t("mailboxes.edit"), icon: "write", act: edit((it) => it.editMailbox(mailbox)) },
    !role && rights.mayDelete && { text: t("mailboxes.delete"), icon: "trash", act: remove },
    rights.mayAddItems && { text: t("import.choose"), icon: "file", act: chooseFiles },
    role === "trash" && !isOfOthers(mailbox) && { text: t("deleted.find"), icon: "undo", act: findDeleted },
  ];
}

function listMenu(mailbox) {
  const mayMark = mailbox ? mailbox.myRights.maySetSeen : state.list?.total > 0;
  const items = [
    mayMark && { text: t("list.mark-all-read"), icon: "read", act: () => markAllRead(mailbox) },
    ...(mailbox ? mailboxItems(mailbox) : []),
  ].filter(Boolean);
  return items.length ? dropMenu(t(mailbox ? "list.more" : "list.more-found"), "more", items) : nothing;
}

function viewMenu() {
  const choice = (text, isOn, act) => ({ text, icon: "check", isOn, act });
  return dropMenu(t("list.view"), "sort", [
    ...ORDERS.map((order) => choice(t(`order.${order}`), order === readOrder(), () => chooseOrder(order))),
    choice(t("list.conversations"), showsConversations(), () => {
      go({}, { replaces: true });
      chooseConversations(!showsConversations());
    }),
  ]);
}

function titleBar(mailbox) {
  const title = mailbox ? mailboxName(mailbox) : nameSearch() || t("search.title");
  if (state.selected.size) {
    return html`<div class="bar for-selected">
      <h1 class="spoken">${title}</h1>
      ${FOR_SELECTED.map((name) => actionButton(name))}<span class="space"></span>${actionButton("select-none")}
    </div>`;
  }
  return html`<div class="bar">
    ${menuOpener()}
    <h1 class="title">
      <bdi>${title}</bdi>
      ${mailbox && isOfOthers(mailbox) ? html`<span class="owner">${decodeDomain(ownerName(mailbox))}</span>` : nothing}
    </h1>
    ${viewMenu()}${listMenu(mailbox)}
    ${mailbox ? html`<input id="message-files" type="file" multiple hidden @change=${importFiles}>` : nothing}
  </div>`;
}

function selectionBar(mailbox) {
  const total = state.list?.total ?? 0;
  const { size } = state.selected;
  const isAll = size > 0 && size >= total;
  const mayEmpty = ["trash", "junk"].includes(mailbox?.role) && mailbox.myRights.mayRemoveItems && total > 0;
  const count = total ? t(showsConversations() ? "list.total" : "mailboxes.count", { count: total }) : nothing;
  return html`<div class="under-bar">
    <input type="checkbox" aria-label=${t("action.select-all")} title=${t("action.select-all")} ?disabled=${!total}
      .checked=${live(isAll || state.isSelecting)} .indeterminate=${live(size > 0 && !isAll)}
      @change=${isAll || state.isSelecting ? selectNothing : selectAll}>
    <span class="total" role="status">
      ${size ? t("list.selected", { count: size, total: Math.max(size, total) }) : count}
      ${state.list?.total === 0 && !mailbox ? html`<span class="spoken">${t("list.nothing-found")}</span>` : nothing}
    </span>
    ${mayEmpty && !size
      ? html`<button type="button" class="named" @click=${() => reportFailure(emptyMailbox(mailbox))}>
          ${t(mailbox.role === "trash" ? "list.empty-trash" : "list.empty-junk")}
        </button>`
      : nothing}
  </div>`;
}

/** @param {import("../mail/bulk.js").Job} job */
export function jobProgress(job) {
  const stop = () => {
    job.isStopped = true;
    changed();
  };
  const share = job.done / (job.total || 1);
  return html`<div class="under-bar job">
    <span role="status">${job.text}</span>
    <progress max="1" .value=${share} aria-label=${job.text}></progress>
    <span class="share">${share.toLocaleString(locale, { style: "percent" })}</span>
    ${job.mayStop
      ? html`<button type="button" class="named" ?disabled=${job.isStopped} @click=${stop}>${t("many.stop")}</button>`
      : nothing}
  </div>`;
}

export function listHead() {
  const mailbox = openMailbox();
  return html`${titleBar(mailbox)}${state.job ? jobProgress(state.job) : selectionBar(mailbox)}`;
}
