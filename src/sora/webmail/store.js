// The state of the page. Views read it, everything else changes it and then calls `changed()`.

/**
 * @typedef {object} Route What the address of the page asks for; see routes.js.
 * @property {string} page "mail", "search" or a page of its own such as "settings"
 * @property {string} mailbox the id of the open mailbox; empty: the inbox
 * @property {string} thread the id of the open conversation; empty: none
 * @property {string} query what is searched
 */

export const state = {
  /** "starting", "signed-out", "signed-in", or "leaving" while the page is replaced by an empty one */
  access: "starting",
  /** The user's address. */
  address: "",
  /** Whether the server can be reached. */
  isOnline: true,
  /** @type {Route} */
  route: { page: "mail", mailbox: "", thread: "", query: "" },
  /** The states of the server by accounts; see `findStates`. */
  jmapStates: new Map(),
  /** The mailboxes of all accounts. @type {Map<string, import("./jmap/types.js").Mailbox>} */
  mailboxes: new Map(),
  /** Everything that is known of Emails, by their ids. @type {Map<string, import("./jmap/types.js").Email>} */
  emails: new Map(),
  /** The ids of the Emails of each conversation, oldest first. @type {Map<string, string[]>} */
  threads: new Map(),
  /** The open list; see mail/lists.js. @type {import("./mail/lists.js").MessageList | null} */
  list: null,
  /** The conversations that are marked for an action, by the ids of the Emails that stand for them in the list. */
  selected: new Set(),
  /** The conversation whose row has got the focus since a conversation was opened last; see views/focus.js. */
  focusedThread: "",
  /** Whether the server is still asked which rows belong to the selection. */
  isSelecting: false,
  /** The change of many Emails that is under way. @type {import("./mail/bulk.js").Job | null} */
  job: null,
  /** The automatic answer (RFC 8621 8); null until it is read. */
  absence: null,
  /** Whether the mailboxes cover the page, on small screens. */
  isMenuOpen: false,
  /** The message that is being written; see writing/draft.js. @type {import("./writing/draft.js").Draft | null} */
  draft: null,
  /** New recovery codes: the server shows them only once, so they stay until the user has saved them. @type {string[]} */
  recoveryCodes: [],
  /** What the page tells the user; see notices.js. @type {import("./notices.js").Notice | null} */
  notice: null,
  /** What only a screen reader tells; see notices.js. */
  announcement: { text: "" },
  /** The open dialog: a function that returns its content. @type {(() => unknown) | null} */
  dialog: null,
};

/** Return the states that the mailboxes and Emails of an account here are at least as new as; null: nothing is known yet. */
export function findStates(account) {
  if (!state.jmapStates.has(account)) state.jmapStates.set(account, { Mailbox: null, Email: null });
  return state.jmapStates.get(account);
}

/** @type {Set<() => void>} */
const listeners = new Set();
/** @type {(() => void)[]} */
let afterwards = [];
let isPlanned = false;
/** What keeps the page as it is; see `holdDrawing`. */
const holds = new Set();
let isHeldBack = false;

/** Call a function whenever the state has changed, once for each picture that the browser draws. */
export function onChange(listener) {
  listeners.add(listener);
}

/** Tell that the state has changed. */
export function changed() {
  if (isPlanned) return;
  isPlanned = true;
  // Browsers draw no hidden pages, but their titles tell of new mail.
  const plan = document.hidden ? setTimeout : requestAnimationFrame;
  plan(drawNow);
}

/** Draw what has changed without waiting for the next frame, for code that goes on to read the page. */
export function drawNow() {
  if (!isPlanned) return;
  isPlanned = false;
  isHeldBack = holds.size > 0;
  if (isHeldBack) return;
  for (const listener of listeners) listener();
  const ready = afterwards;
  afterwards = [];
  for (const act of ready) act();
}

/** Leave the page as it is until the returned function is called. */
export function holdDrawing() {
  const resume = () => {
    holds.delete(resume);
    if (isHeldBack) changed();
  };
  holds.add(resume);
  return resume;
}

/** Do something once the page is drawn anew, such as scrolling to what is new in it. */
export function afterDrawing(act) {
  afterwards.push(act);
  changed();
}
