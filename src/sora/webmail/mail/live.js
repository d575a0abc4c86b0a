// Keeps the page in step with the server: what other devices do and what arrives is shown at once.

import { callEach, eventsUrl, from, MethodError, openSession, SignedOut } from "../jmap/connection.js";
import { changed, state } from "../store.js";
import { changeCount, waitForChanges } from "./changes.js";
import { learnEmails, learnThreads, LIST_PROPERTIES } from "./emails.js";
import { applyRefresh, forgetLists, refreshCalls, retryList, waitForNewLists } from "./lists.js";
import { announceArrivals } from "./notifications.js";
import { loadMailboxes } from "./mailboxes.js";

const TYPES = [
  "Mailbox",
  "Email",
  "Thread",
  "EmailDelivery",
  "EmailSubmission",
  "Identity",
  "VacationResponse",
  "SieveScript",
  "AppPassword",
].join();
const RENEWAL = 20 * 60_000; // milliseconds between two requests that keep the user signed in
const RETRY_MIN = 1_000;
const RETRY_MAX = 10_000;
const LOOK = 60_000; // milliseconds between two looks of a tab that hears the news from another one

/** Tabs tell each other the news, because browsers open only six connections to a server for all of them. */
const channel = new BroadcastChannel("news");
/** @type {EventSource | null} */
let source = null;
/** Whether this tab is the one that listens to the server, or waits for that. */
let isListener = false;
let isWaiting = false;
let retryAfter = RETRY_MIN;
let isRunning = false;
let isWanted = false;

/** Called with the new states by type, such as `{ Email: "…" }`. */
const followers = new Set();

/** Call a function whenever the server tells of new states of some types. */
export function onNews(follower) {
  followers.add(follower);
}

/** Begin to listen: to the server, or to the tab that does. */
export function listen() {
  synchronize();
  if (isListener && !source) connect();
  if (isWaiting) return;
  isWaiting = true;
  const begin = () => {
    isListener = true;
    connect();
    // The lock belongs to this tab until it is closed; then the next one has it.
    return new Promise(() => {});
  };
  if (navigator.locks) navigator.locks.request("news", begin);
  else begin();
}

function connect() {
  source?.close();
  source = new EventSource(eventsUrl(TYPES));
  source.addEventListener("open", () => {
    retryAfter = RETRY_MIN;
    // Whatever happened while nobody listened.
    tell({});
  });
  source.addEventListener("state", (event) => Object.values(JSON.parse(event.data).changed).forEach(tell));
  source.addEventListener("error", reconnect);
}

/** Tell all tabs of new states. */
function tell(states) {
  channel.postMessage(states);
  hear(states);
}

function hear(states) {
  for (const follower of followers) follower(states);
  synchronize();
}

channel.addEventListener("message", (event) => hear(event.data));

async function reconnect() {
  source?.close();
  source = null;
  // All pages lose a server that is restarted at the same moment, and should not come back at the same moment.
  await new Promise((resolve) => setTimeout(resolve, retryAfter * (0.5 + Math.random() / 2)));
  retryAfter = Math.min(RETRY_MAX, retryAfter * 2);
  if (source) return;
  try {
    // Says whether the server is there, and whether the user is still signed in.
    await openSession();
    connect();
  } catch (error) {
    // Signing in listens again.
    if (!(error instanceof SignedOut)) reconnect();
  }
}

/** Look for news, in case that none can be heard: browsers may stop the tab that listens for all. */
function look() {
  if (!document.hidden && state.access === "signed-in") synchronize();
}

addEventListener("online", look);
document.addEventListener("visibilitychange", look);
setInterval(() => source || look(), LOOK);
setInterval(() => state.access === "signed-in" && openSession().catch(() => {}), RENEWAL);

/** Read what has changed since the page last knew everything. */
export async function synchronize() {
  isWanted = true;
  if (isRunning) return;
  isRunning = true;
  try {
    while (isWanted) {
      isWanted = false;
      await waitForNewLists();
      await waitForChanges();
      await readChanges();
    }
  } catch {
    // The next news or the next connection begins again.
  } finally {
    isRunning = false;
  }
}

async function readChanges() {
  if (!state.jmapStates.Mailbox || !state.jmapStates.Email) return;
  const { list } = state;
  const { thread } = state.route;
  const calls = [
    ["Mailbox/changes", { sinceState: state.jmapStates.Mailbox }],
    ["Mailbox/get", { "#ids": from(0, "/created") }],
    ["Mailbox/get", { "#ids": from(0, "/updated") }],
    ["Email/changes", { sinceState: state.jmapStates.Email, maxChanges: 500 }],
    ["Email/get", { "#ids": from(3, "/updated"), properties: LIST_PROPERTIES }],
  ];
  const threadAt = calls.length;
  if (thread) {
    calls.push(["Thread/get", { ids: [thread] }]);
    calls.push(["Email/get", { "#ids": from(threadAt, "/list/*/emailIds"), properties: LIST_PROPERTIES }]);
  }
  const listAt = calls.length;
  if (list?.queryState) calls.push(...refreshCalls(list, listAt));
  const before = changeCount;
  const answers = await callEach(...calls);
  if (changeCount !== before) {
    isWanted = true;
    return;
  }
  const [mailboxes, createdMailboxes, updatedMailboxes, emails, updated] = answers;

  if ([mailboxes, createdMailboxes, updatedMailboxes].some((one) => one instanceof MethodError)) {
    await loadMailboxes();
  } else {
    state.jmapStates.Mailbox = mailboxes.newState;
    for (const one of [...createdMailboxes.list, ...updatedMailboxes.list]) state.mailboxes.set(one.id, one);
    for (const id of mailboxes.destroyed) state.mailboxes.delete(id);
  }

  if (emails instanceof MethodError || updated instanceof MethodError || emails.hasMoreChanges) {
    // Very much has changed: begin anew, except with the conversation that is read.
    state.jmapStates.Email = null;
    const read = new Set(state.threads.get(thread));
    for (const id of state.emails.keys()) if (!read.has(id)) state.emails.delete(id);
    for (const id of state.threads.keys()) if (id !== thread) state.threads.delete(id);
    forgetLists();
    return;
  }
  state.jmapStates.Email = emails.newState;
  learnEmails({ ...updated, list: updated.list.filter((one) => state.emails.has(one.id)) });
  for (const id of emails.destroyed) state.emails.delete(id);
  if (emails.created.length) announceArrivals(emails.created).catch(() => {});
  if (thread && !(answers[threadAt] instanceof MethodError)) {
    learnThreads(answers[threadAt]);
    if (!(answers[threadAt + 1] instanceof MethodError)) learnEmails(answers[threadAt + 1]);
  }
  if (list?.queryState) applyRefresh(list, answers.slice(listAt));
  if (list?.error) retryList(list);
  changed();
}
