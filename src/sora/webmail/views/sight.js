// Tells whether the user can see a message of the open conversation.

const LINE_HEIGHT = 20; // pixels
/** Where a line is probed, as shares of its width. An editor beside the conversation covers only one side. */
const PROBES = [0.1, 0.5];

/** Whether a frame of a message, or one above it, does not have its text and its height yet. @param {Element} message */
function awaitsFrame(message) {
  const frame = document.querySelector(".reader iframe.mail:not([data-filled])");
  return Boolean(frame) && Number(frame?.getBoundingClientRect().top) < message.getBoundingClientRect().bottom;
}

/** Whether a message is unfolded in a visible tab, with an uncovered line below its header. @param {string} emailId */
export function isInSight(emailId) {
  const message = document.querySelector(`.message[data-email="${CSS.escape(emailId)}"]`);
  const header = message?.querySelector("header");
  if (document.hidden || !message || !header || awaitsFrame(message)) return false;
  const { left, width, bottom } = message.getBoundingClientRect();
  const end = bottom - LINE_HEIGHT;
  const start = Math.min(header.getBoundingClientRect().bottom + 1.5 * LINE_HEIGHT, end);
  for (let y = Math.max(0, start); y <= Math.min(end, innerHeight); y += LINE_HEIGHT) {
    if (PROBES.some((share) => message.contains(document.elementFromPoint(left + share * width, y)))) return true;
  }
  return false;
}
