// Short messages at the edge of the page, with an action such as "Undo".
//
// There is one undo, and the visible notice holds it. Its button and the key do the same, once. When the notice is closed
// or replaced, nothing can be undone. An undo that fails is offered again.

import { changed, state } from "./store.js";
import { t } from "./texts/texts.js";

const SHOWN = 8_000; // milliseconds

/**
 * @typedef {object} Notice
 * @property {string} text
 * @property {string} [label] the text of its button
 * @property {() => void} [act] what its button does
 * @property {boolean} [isUndo] whether `act` undoes what the notice tells; only `offerUndo` sets it
 * @property {boolean} [isLasting] whether it stays until it is closed or replaced
 */

let timer = 0;

/** Show a notice for some seconds; it replaces the one before. @param {Notice} notice */
export function notify(notice) {
  state.notice = notice;
  clearTimeout(timer);
  if (!notice.isLasting) timer = setTimeout(closeNotice, SHOWN);
  changed();
}

/**
 * Tell the user what was done, with a button that undoes it.
 * @param {string} text
 * @param {() => unknown} undo after a failure, shows the reason as a notice and returns false; it can then be repeated
 * @param {{isLasting?: boolean, label?: string}} [options]
 */
export function offerUndo(text, undo, { isLasting = false, label = t("action.undo") } = {}) {
  const act = async () => {
    // The button is still there until the next frame.
    if (state.notice?.act !== act) return;
    if (state.job) return offerUndo(t("many.busy"), undo, { isLasting, label });
    closeNotice();
    if ((await undo()) !== false) return;
    const reason = state.notice?.isUndo ? "" : (state.notice?.text ?? "");
    offerUndo(`${t("many.not-undone")} ${reason}`.trim(), undo, { isLasting: true, label });
  };
  notify({ text, label, act, isUndo: true, isLasting });
}

/** Stop offering to undo an action, because the user has begun another one. */
export function withdrawUndo() {
  if (state.notice?.isUndo) closeNotice();
}

/** Have a screen reader say what others see without a notice. @param {string} text */
export function announce(text) {
  state.announcement = { text };
  changed();
}

export function closeNotice() {
  state.notice = null;
  changed();
}
