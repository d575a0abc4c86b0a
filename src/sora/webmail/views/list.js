// The list of conversations. Only the rows in sight are in the page, however many there are.

import { html, live, nothing, ref, repeat } from "../templates.js";
import { joinNames, shortPreview, summarize } from "../mail/conversations.js";
import { readOrder } from "../mail/list-options.js";
import { countRows, findRow, loadRange, retryList } from "../mail/lists.js";
import { mailboxLabel, mailboxName } from "../mail/mailboxes.js";
import { selectUpTo, toggleSelected } from "../mail/selection.js";
import { splitSnippet } from "../mail/snippets.js";
import { address } from "../routes.js";
import { afterDrawing, changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import { formatSize, fullDate, shortDate } from "../times.js";
import { findSendTime } from "../writing/sending.js";
import { actionButton } from "./action-button.js";
import { avatar } from "./avatar.js";
import { startDragging, stopDragging } from "./dragging.js";
import { focusConversation } from "./focus.js";
import { iconMark } from "./icons.js";
import { rowLabels } from "./labels.js";
import { findDays, findPosition, findTop } from "./list-days.js";
import { listHead } from "./list-head.js";
import { failureMark, scheduleMark } from "./message.js";
import { searchForm, similarSearch } from "./search.js";

const BEYOND = 8; // rows that are drawn above and below those in sight
const QUICK = ["archive", "not-junk", "delete", "destroy", "star"]; // actions for the row under the pointer
const IMMINENT = 30_000; // milliseconds; every message waits some seconds for "Undo", and is not marked for that
const HEIGHT_MAX = 15_000_000; // pixels that all browsers can scroll through

/** What is in sight: set when the list is drawn, scrolled or resized. */
const sight = { element: null, list: null, first: 0, count: 30, rowHeight: 76, days: new Map() };

const watcher = new ResizeObserver(look);

/** @param {HTMLElement | undefined} element */
function watch(element) {
  if (!element || sight.element === element) return;
  watcher.disconnect();
  watcher.observe(element);
  sight.element = element;
}

/** Find out which rows are in sight. */
function look() {
  const { element } = sight;
  if (!element?.isConnected) return;
  const probe = element.querySelector(".row");
  const rowHeight = probe?.getBoundingClientRect().height || sight.rowHeight;
  if (Math.abs(rowHeight - sight.rowHeight) > 0.5) changed();
  sight.rowHeight = rowHeight;
  const first = Math.max(0, findPosition(sight.days, element.scrollTop / sight.rowHeight) - BEYOND);
  const count = Math.ceil(element.clientHeight / sight.rowHeight) + 2 * BEYOND;
  if (Math.abs(first - sight.first) < BEYOND / 2 && first !== 0 && count === sight.count) return;
  if (first === sight.first && count === sight.count) return;
  Object.assign(sight, { first, count });
  changed();
}

function followScrolling({ currentTarget }) {
  // In a very low window, the bars above the rows scroll away first.
  currentTarget.parentElement.scrollTop = currentTarget.scrollTop;
  look();
}

/** Scroll so far that the open conversation is in sight. */
function reveal(position) {
  const { element, rowHeight } = sight;
  const [top, bottom] = [position, position + 1].map((one) => findTop(sight.days, one) * rowHeight);
  if (top < element.scrollTop) element.scrollTop = top;
  else if (bottom > element.scrollTop + element.clientHeight) element.scrollTop = bottom - element.clientHeight;
}

let revealed = "";

/** Return a text with marks where a search has found something; undefined if it has found nothing there. */
function marked(snippet) {
  if (!snippet?.includes("<mark>")) return undefined;
  return splitSnippet(snippet).map((text, at) => (at % 2 ? html`<mark>${text}</mark>` : text));
}

/** Return the names of the folders in which a search has found an Email. */
function folders(email) {
  const mailboxes = Object.keys(email.mailboxIds).map((id) => state.mailboxes.get(id)).filter(Boolean);
  const list = (name) => mailboxes.map(name).join(", ");
  return html`<span class="found-in" dir="auto" title=${list(mailboxLabel)}>${list(mailboxName)}</span>`;
}

/** The position of the row that the Tab key leads to; the arrow keys lead to the others. */
let stop = 0;

/** Remember the row that has the focus. */
function noteFocus(event) {
  const position = Number(event.target.closest(".row")?.ariaPosInSet) - 1;
  if (!(position >= 0) || position === stop) return;
  stop = position;
  changed();
}

/** Select a row by a click; with the Shift key, all rows up to it. */
function select(event, email, position) {
  if (event.currentTarget.matches("a")) event.preventDefault();
  if (event.shiftKey) selectUpTo(email.id, position);
  else toggleSelected(email.id);
}

function clickRow(event, email, position) {
  if (event.shiftKey || event.ctrlKey || event.metaKey) select(event, email, position);
  else if (email.threadId === state.route.thread) focusConversation();
}

/** Go to the row above or below by an arrow key; with the Shift key, the selection grows or shrinks. */
function step(event) {
  const present = event.target.closest(".row");
  const [above, below] = [present?.previousElementSibling, present?.nextElementSibling];
  const [next, behind] = { ArrowDown: [below, above], ArrowUp: [above, below] }[event.key] ?? [];
  if (!next) return;
  event.preventDefault();
  // The boxes show a change only in the next frame, and keys can be faster.
  const isSelected = (one) => state.selected.has(one?.dataset.id);
  const toggle = (one) => one.dataset.id && toggleSelected(one.dataset.id);
  if (event.shiftKey && isSelected(present) && isSelected(next) && !isSelected(behind)) toggle(present);
  else if (event.shiftKey) for (const one of [present, next]) if (!isSelected(one)) toggle(one);
  next.querySelector(event.target.matches("input") ? "input" : "a")?.focus();
}

function row(email, position, isStop) {
  if (!email) return html`<li class="row" aria-hidden="true"><span class="blank"></span><span class="blank"></span></li>`;
  const told = summarize(email);
  const found = state.list.snippets.get(email.id);
  const { mailbox, query, page } = state.route;
  const isOpen = email.threadId === state.route.thread;
  const people = joinNames(told.people);
  const date = shortDate(email.receivedAt, { hasHeading: sight.days.size > 0 && position >= state.list.best.length });
  const day = sight.days.get(position);
  const sendAt = told.emails.map(({ id }) => findSendTime(id)).find((time) => Date.parse(time) > Date.now() + IMMINENT);
  const sendingMark = sendAt ? scheduleMark(sendAt) : failureMark(told.emails.findLast((one) => !one.keywords.$draft));
  return html`<li class="row ${told.isUnread ? "unread" : ""} ${isOpen ? "open" : ""} ${day ? "with-day" : ""}"
    data-id=${email.id} aria-posinset=${position + 1} aria-setsize=${state.list.total}>
    ${day ? html`<h2 class="day">${day}</h2>` : nothing}
    <input type="checkbox" tabindex=${isStop ? 0 : -1}
      aria-label=${t("list.select", { subject: email.subject || t("no-subject") })}
      .checked=${live(state.selected.has(email.id))} @click=${(event) => select(event, email, position)}>
    <a href=${address({ page, mailbox, query, thread: email.threadId })} aria-current=${isOpen} tabindex=${isStop ? 0 : -1}
      @click=${(event) => clickRow(event, email, position)}
      @dragstart=${(event) => startDragging(event, email)} @dragend=${stopDragging}>
      ${told.isUnread ? html`<span class="spoken">${t("search.unread")}</span>` : nothing}
      ${avatar(told.people[0])}
      <span class="line">
        <span class="people" dir="auto">${people || t("nobody")}</span>
        ${told.count > 1 ? html`<span class="number">${told.count}</span>` : nothing}
        ${readOrder() === "size" ? html`<span class="size">${formatSize(email.size)}</span>` : nothing}
        <time datetime=${email.receivedAt} title=${fullDate(email.receivedAt)}>${date}</time>
      </span>
      <span class="line">
        <span class="subject" dir="auto">${marked(found?.subject) ?? (email.subject || t("no-subject"))}</span>
        ${rowLabels(told.emails)}
        ${page === "search" ? folders(email) : nothing}
        ${told.hasDraft ? html`<span class="draft">${t("list.draft")}</span>` : nothing}
        ${told.isAnswered ? iconMark("reply", "list.answered") : nothing}
        ${email.hasAttachment ? iconMark("attachment", "list.attachment") : nothing}
        ${told.isFlagged ? iconMark("star", "list.starred") : nothing}
      </span>
      <span class="preview" dir="auto">${sendingMark}${marked(found?.preview) ?? shortPreview(email)}</span>
    </a>
    <span class="quick">${QUICK.map((name) => actionButton(name, { email }))}</span>
  </li>`;
}

function rows(list) {
  const total = Math.min(countRows(list), Math.floor(HEIGHT_MAX / sight.rowHeight));
  const first = Math.min(sight.first, Math.max(0, total - sight.count));
  const end = list.total === null ? first + sight.count : Math.min(total, first + sight.count);
  if (list.total !== null && !list.error) loadRange(list, first, end);
  const shown = Array.from({ length: end - first }, (_, index) => first + index);
  const reached = Math.max(first, Math.min(stop, end - 1));
  sight.days = findDays(list);
  const [height, top] = [total, first].map((position) => findTop(sight.days, position) * sight.rowHeight);
  return html`<ol @focusin=${noteFocus} @keydown=${step} .style=${`height: ${height}px; padding-top: ${top}px`}>
    ${repeat(
      shown,
      (position) => findRow(list, position)?.id ?? position,
      (position) => row(findRow(list, position), position, position === reached),
    )}
  </ol>`;
}

function emptyList(list) {
  if (list.error) {
    return html`<p class="empty">
      ${t("list.failed")}<button type="button" class="named" @click=${() => retryList(list)}>${t("retry")}</button>
    </p>`;
  }
  if (state.route.page !== "search") return html`<p class="empty">${t("list.empty")}</p>`;
  return html`<p class="empty">${t("list.nothing-found")}<span role="status">${similarSearch(list)}</span></p>`;
}

export function messageList() {
  const { list } = state;
  if (sight.list !== list && sight.element) {
    sight.element.scrollTop = 0;
    Object.assign(sight, { list, first: 0 });
  }
  const openAt = list?.rows.findIndex((id) => id && state.emails.get(id)?.threadId === state.route.thread) ?? -1;
  if (revealed !== state.route.thread && openAt >= 0 && sight.element) {
    revealed = state.route.thread;
    stop = openAt;
    afterDrawing(() => reveal(openAt));
  }
  return html`<section class="list" aria-label=${t("list.title")}>
    ${searchForm()}
    ${listHead()}
    <div class="rows" tabindex="-1" ${ref(watch)} @scroll=${followScrolling}>
      ${list && (list.total || list.total === null) && !(list.error && !list.ids.length) ? rows(list) : nothing}
      ${list && (list.total === 0 || list.error) ? emptyList(list) : nothing}
    </div>
    ${actionButton("write")}
  </section>`;
}
