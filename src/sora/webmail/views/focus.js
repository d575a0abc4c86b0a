// Keeps the focus on the page: the element that has it may vanish when the page is drawn anew.

import { isTyping } from "../actions/keys.js";
import { findThreadRow } from "../mail/conversations.js";
import { onRoute } from "../routes.js";
import { afterDrawing, state } from "../store.js";

const REMEMBERED = 20;
/** Where somebody goes on who has been nowhere else: the text of a page. */
const BEGINNINGS = ".page h2, .scroller, .rows";

/** The elements that had the focus, the latest one last. @type {HTMLElement[]} */
const past = [];

document.addEventListener("focusin", (event) => {
  const element = /** @type {HTMLElement} */ (event.target);
  const before = past.indexOf(element);
  if (before >= 0) past.splice(before, 1);
  past.push(element);
  if (past.length > REMEMBERED) past.shift();
  noteFocusedRow(element);
});

const ROW_CONTROL = ".row > :is(a, input)";
/** The control of a row that the mouse has pressed beside an open conversation, until the focus goes elsewhere. */
let pressed = null;

// The mouse also focuses a row that it ticks, drags or asks for a menu. Nothing shows that, so keys keep to the open one.
document.addEventListener("pointerdown", (event) => {
  pressed = state.route.thread ? /** @type {Element} */ (event.target).closest(ROW_CONTROL) : null;
  if (pressed) state.focusedThread = "";
});

/** Let keys act on a row that gets the focus, until the focus goes to another control of the page. */
function noteFocusedRow(element) {
  // It gets the focus again whenever the window does.
  if (element === pressed) return;
  pressed = null;
  if (element.matches(ROW_CONTROL)) {
    state.focusedThread = state.emails.get(element.parentElement.dataset.id)?.threadId ?? "";
  } else if (!element.matches(".rows, dialog, dialog *, .early-keys *")) state.focusedThread = "";
}

onRoute((route, before) => {
  const isSameList = ["page", "mailbox", "query"].every((name) => route[name] === before[name]);
  if (!isSameList || (route.thread && route.thread !== before.thread)) state.focusedThread = "";
  else if (!route.thread) state.focusedThread ||= before.thread;
});

const findRowLink = (threadId) => document.querySelector(`.row[data-id="${findThreadRow(threadId)}"] > a`);

function isThere(element) {
  return element.isConnected && element.checkVisibility({ visibilityProperty: true }) && !element.closest("[inert]");
}

/** Return where somebody goes on whose place has vanished. @param {HTMLElement} last */
function findNext(last) {
  // Nothing outside an open dialog can have the focus.
  const open = document.querySelector("dialog[open]");
  if (open) return past.findLast((one) => open.contains(one) && isThere(one));
  const opener = last.closest("dialog") && past.findLast((one) => !one.closest("dialog"));
  const isRowGone = state.focusedThread && !findThreadRow(state.focusedThread);
  // A row that was clicked long ago must not take the keys from the open conversation.
  const isOutdated = (one) => state.route.thread && one.closest(".row:not(.open)");
  const places = [
    findRowLink(state.focusedThread),
    ...(isRowGone && last.closest(".row") ? [document.querySelector(".row a[tabindex='0']")] : []),
    // From a row or a closed conversation, the user goes on in the list.
    ...(last.closest(".row") ? [document.querySelector(".row.open a"), document.querySelector(".rows")] : []),
    ...(last.closest(".reader") ? [document.querySelector(".app:not(.reading) .row a[tabindex='0']")] : []),
    // A key that is meant for the page is not to become text in a field that was left long ago.
    ...past.filter((one) => one === opener || !(isTyping(one) || isOutdated(one))).reverse(),
    ...document.querySelectorAll(BEGINNINGS),
  ];
  return places.find((one) => one && isThere(one));
}

/** Move the focus to the open conversation, so that keys scroll it, unless the user is typing or has moved the focus since. */
export function focusConversation() {
  const before = document.activeElement;
  afterDrawing(() => {
    const focused = document.activeElement;
    if (isTyping(focused) || (focused !== before && isThere(before))) return;
    document.querySelector(".scroller")?.focus({ preventScroll: true });
  });
}

/** If the focused element has vanished, go back to the one before: to the button of a dialog, or the row of a message. */
export function keepFocus() {
  const last = past.at(-1);
  // Somebody who clicks beside everything wants no focus.
  if (!last || isThere(last)) return;
  if (document.activeElement !== document.body && document.activeElement !== last) return;
  /** @type {HTMLElement | undefined} */ (findNext(last))?.focus({ preventScroll: true });
}
