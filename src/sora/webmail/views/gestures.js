// One gesture acts once, in the webmail and on the admin page.
//
// Two things can repeat a gesture, and each has its own guard:
// 1. The second click of a double click hits whatever has taken the place of the first control, such as the next row.
// 2. A user presses again, or Enter repeats, while the server's answer is on its way.

const CONTROLS = "button, summary, a[href]";
const TRIPLE_CLICK_TIME = 600; // milliseconds

/** Whether the last single click was on a control that acts once. */
let hasActed = false;
/** The time stamp of that click. */
let clickedAt = 0;
/** For each control whose action runs, a promise of its end. @type {WeakMap<Element, Promise<void>>} */
const endings = new WeakMap();

/** @param {MouseEvent} event */
function dropRepetition(event) {
  // Keys cause clicks with the count 0. Browsers count on while a user keeps clicking, as to delete message after message.
  const isRepetition = event.detail === 2 || (event.detail > 2 && event.timeStamp - clickedAt < TRIPLE_CLICK_TIME);
  if (isRepetition && hasActed) {
    event.preventDefault();
    event.stopPropagation();
  } else if (event.type === "click" && event.detail === 1) {
    const control = event.target instanceof Element ? event.target.closest(CONTROLS) : null;
    hasActed = control instanceof HTMLElement && !control.isContentEditable && !control.hasAttribute("data-repeats");
    clickedAt = event.timeStamp;
  }
}

/** Let a double click on a button or link count as one click, unless that control has the attribute `data-repeats`. */
export function dropSecondClicks() {
  // The second press would take the focus from a field that the first click has opened.
  addEventListener("mousedown", dropRepetition, { capture: true });
  addEventListener("click", dropRepetition, { capture: true });
  // Two clicks with a key between them are two gestures, however quick they are.
  addEventListener("keydown", () => (hasActed = false), { capture: true });
}

/**
 * Return a listener for a form or a button, which ignores further events until `act` has ended.
 * @param {(event: any) => unknown} act
 */
export function actOnce(act) {
  return async (/** @type {Event | undefined} */ event) => {
    event?.preventDefault();
    const control = (event instanceof SubmitEvent && event.submitter) || event?.currentTarget;
    if (!(control instanceof Element)) return void (await act(event));
    if (control.ariaDisabled === "true") return;
    // Unlike `disabled`, this leaves the focus where it is.
    control.ariaDisabled = "true";
    const ending = (async () => void (await act(event)))().finally(() => (control.ariaDisabled = null));
    endings.set(control, ending);
    await ending;
  };
}

/** Return the end of an action that runs for a control within a selector; undefined if none runs. @param {string} selector */
export function findRunningAction(selector) {
  const control = document.querySelector(`${selector} [aria-disabled=true]`);
  return control ? endings.get(control) : undefined;
}
