// Keeps a click from getting lost when the page changes between the press and the release of the button.
// Browsers click only an element that is under the pointer at both moments, and mail can arrive at any time.

import { holdDrawing } from "../store.js";

const CONTROLS = "button, summary, a[href], input[type=checkbox], input[type=radio]";
const SLIP_MAX = 8; // pixels that a pointer moves by accident
const HOLD_MAX = 2_000; // milliseconds

/** Whether a place is within an element. */
function contains(element, { clientX: x, clientY: y }) {
  const box = element.getBoundingClientRect();
  return x >= box.left && x <= box.right && y >= box.top && y <= box.bottom;
}

/** Give the focus and the click to the pressed control, unless the user moves away from it. @param {PointerEvent} press */
export function followPress(press) {
  const control = /** @type {Element} */ (press.target).closest?.(CONTROLS);
  if (!control || press.button !== 0 || !press.isTrusted) return;
  // Safari focuses a pressed control only if it has this attribute. Menus, dialogs and shortcuts rely on that focus.
  if (!control.hasAttribute("tabindex") && !control.isContentEditable) control.tabIndex = 0;
  // A drawing could replace the control, or make it act on another message.
  const resumeDrawing = holdDrawing();
  const timer = setTimeout(resumeDrawing, HOLD_MAX);
  const ended = new AbortController();
  const listen = (type, listener) => addEventListener(type, listener, { capture: true, signal: ended.signal });
  const end = () => {
    ended.abort();
    clearTimeout(timer);
    resumeDrawing();
  };
  // Pictures and frames still move it when they load. The capture brings it the click in any place.
  control.setPointerCapture(press.pointerId);
  listen("pointermove", (move) => {
    const hasMoved = Math.hypot(move.clientX - press.clientX, move.clientY - press.clientY) > SLIP_MAX;
    if (hasMoved && !contains(control, move)) control.releasePointerCapture(move.pointerId);
  });
  for (const type of ["pointerup", "pointercancel", "contextmenu"]) listen(type, end);
}
