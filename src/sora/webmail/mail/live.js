// Keeps the page in step with the server: what other devices do and what arrives is shown at once.

import { accountId, accountOf, callEach, eventsUrl, from, isSessionOutdated, listAccounts } from "../jmap/connection.js";
import { MethodError, openSession, SignedOut } from "../jmap/connection.js";
import { go } from "../routes.js";
import { changed, findStates, state } from "../store.js";
import { changeCount, waitForChanges } from "./changes.js";
import { learnEmails, learnThreads, LIST_PROPERTIES } from "./emails.js";
import { findLoneEmailId, makeLoneThreadId } from "./list-options.js";
import { applyRefresh, findListAccount, forgetLists, refreshCalls, retryList, waitForNewLists } from "./lists.js";
import { spreadNews } from "./news.js";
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
  "ContactCard",
].join();
const RENEWAL = 20 * 60_000; // milliseconds between two requests that keep the user signed in
const RETRY_MIN = 1_000;
const RETRY_MAX = 10_000;
const PING = 30; // seconds
const SILENCE_MAX = (PING + 10) * 1_000; // milliseconds without an event, after which the stream counts as lost
const PROBE_MAX = 15_000; // milliseconds that the server then has for an answer
const CATCH_UP = 5_000; // milliseconds between two attempts to read the changes after a request has failed
const LOOK = 60_000; // milliseconds between two looks of a tab that hears the news from another one

/** Tabs tell each other the news, because browsers open only six connections to a server for all of them. */
const channel = new BroadcastChannel("news");
/** @type {EventSource | null} */
let source = null;
/** Whether this tab is the one that listens to the server, or waits for that. */
let isListener = false;
let isWaiting = false;
let retryAfter = RETRY_MIN;
let silenceTimer = 0;
let isRunning = false;
let isBehind = false;
/** The accounts whose changes are to be read. @type {Set<string>} */
const wanted = new Set();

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
  source = new EventSource(eventsUrl(TYPES, PING));
  watchSilence();
  for (const type of ["open", "state", "ping"]) source.addEventListener(type, watchSilence);
  source.addEventListener("open", () => {
    retryAfter = RETRY_MIN;
    // Whatever happened while nobody listened.
    tell({});
  });
  source.addEventListener("state", (event) => tell(JSON.parse(event.data).changed));
  source.addEventListener("error", reconnect);
}

/** Begin the wait for the next event. A connection can die without an error, as when a router forgets it. */
function watchSilence() {
  clearTimeout(silenceTimer);
  silenceTimer = setTimeout(() => {
    reconnect();
    // A proxy may hold back every stream.
    tell({});
  }, SILENCE_MAX);
}

/** Tell all tabs of new states by accounts; without any, all accounts may have changed. */
function tell(news) {
  channel.postMessage(news);
  hear(news);
}

function hear(news) {
  if (state.access !== "signed-in") return;
  spreadNews(news[accountId()] ?? {});
  synchronize(Object.keys(news));
}

channel.addEventListener("message", (event) => hear(event.data));

async function reconnect() {
  clearTimeout(silenceTimer);
  source?.close();
  source = null;
  // All pages lose a server that is restarted at the same moment, and should not come back at the same moment.
  await new Promise((resolve) => setTimeout(resolve, retryAfter * (0.5 + Math.random() / 2)));
  retryAfter = Math.min(RETRY_MAX, retryAfter * 2);
  if (source) return;
  try {
    // Says whether the server is there, and whether the user is still signed in.
    await openSession(PROBE_MAX);
    connect();
  } catch (error) {
    // The other tabs ask the server, and so learn of the end too. Signing in listens again.
    if (error instanceof SignedOut) tell({});
    else reconnect();
  }
}

/** Look for news, in case that none can be heard: browsers may stop the tab that listens for all. */
function look() {
  if (!document.hidden && state.access === "signed-in") synchronize();
}

addEventListener("offline", look);
addEventListener("online", () => {
  // The stream belongs to the former network.
  if (source) connect();
  look();
});
setInterval(() => (isBehind || !state.isOnline) && state.access === "signed-in" && synchronize(), CATCH_UP);
document.addEventListener("visibilitychange", look);
setInterval(() => source || look(), LOOK);
setInterval(() => state.access === "signed-in" && openSession().catch(() => {}), RENEWAL);

/** Read what has changed in some accounts since the page last knew everything; without any, in all. */
export async function synchronize(accounts = []) {
  for (const id of accounts.length ? accounts : listAccounts().map((one) => one.id)) wanted.add(id);
  if (isRunning) return;
  isRunning = true;
  isBehind = false;
  try {
    // The loop also reaches what is added meanwhile.
    for (const account of wanted) {
      await waitForNewLists();
      await waitForChanges();
      wanted.delete(account);
      await readChanges(account);
      await followSharing();
    }
  } catch (error) {
    // After a refusal, the next news or the next connection begins again.
    isBehind = !(error instanceof MethodError);
  } finally {
    isRunning = false;
  }
}

/** Show the accounts that have begun to share mailboxes, and leave a mailbox that the user has lost. */
async function followSharing() {
  if (isSessionOutdated()) await openSession();
  const accounts = listAccounts().map(({ id }) => id);
  const lost = [...state.jmapStates.keys()].filter((id) => !accounts.includes(id));
  if (lost.length || accounts.some((id) => !state.jmapStates.get(id)?.Mailbox)) await loadMailboxes();
  const { page, mailbox } = state.route;
  if (page === "mail" && mailbox && !state.mailboxes.has(mailbox)) go({ mailbox: "" }, { replaces: true });
}

/** Forget the Emails of an account, because very much has changed, and load what is in sight again. */
export function forgetAccount(account) {
  const { thread } = state.route;
  findStates(account).Email = null;
  // The conversation that is read stays, and the next changes bring it up to date.
  const read = new Set(state.threads.get(thread));
  for (const id of state.emails.keys()) if (accountOf(id) === account && !read.has(id)) state.emails.delete(id);
  for (const id of state.threads.keys()) if (accountOf(id) === account && id !== thread) state.threads.delete(id);
  forgetLists(account);
}

/** Return the calls that read the open conversation again; `position` is that of the first. */
function threadCalls(thread, position) {
  const lone = findLoneEmailId(thread);
  if (lone) return [["Email/get", { ids: [lone], properties: LIST_PROPERTIES }]];
  return [
    ["Thread/get", { ids: [thread] }],
    ["Email/get", { "#ids": from(position, "/list/*/emailIds"), properties: LIST_PROPERTIES }],
  ];
}

async function readChanges(account) {
  const states = state.jmapStates.get(account);
  if (!states?.Mailbox) return;
  const { thread } = state.route;
  const list = state.list && findListAccount(state.list) === account ? state.list : null;
  const calls = [
    ["Mailbox/changes", { accountId: account, sinceState: states.Mailbox }],
    ["Mailbox/get", { "#ids": from(0, "/created") }],
    ["Mailbox/get", { "#ids": from(0, "/updated") }],
  ];
  const hasEmails = Boolean(states.Email);
  if (hasEmails) {
    calls.push(["Email/changes", { accountId: account, sinceState: states.Email, maxChanges: 500 }]);
    calls.push(["Email/get", { "#ids": from(3, "/updated"), properties: LIST_PROPERTIES }]);
  }
  const threadAt = calls.length;
  if (hasEmails && thread && accountOf(thread) === account) calls.push(...threadCalls(thread, threadAt));
  const listAt = calls.length;
  if (hasEmails && list?.queryState) calls.push(...refreshCalls(list, listAt));
  const before = changeCount;
  const answers = await callEach(...calls);
  if (changeCount !== before) {
    wanted.add(account);
    return;
  }
  await learnMailboxChanges(states, answers.slice(0, 3));
  if (hasEmails && learnEmailChanges(account, answers.slice(3, threadAt))) {
    const opened = answers.slice(threadAt, listAt);
    if (opened.length === 2 && !(opened[0] instanceof MethodError)) learnThreads(opened[0]);
    if (opened.length && !(opened.at(-1) instanceof MethodError)) learnEmails(opened.at(-1));
    if (answers.length > listAt) applyRefresh(list, answers.slice(listAt));
  }
  if (list?.error) retryList(list);
  changed();
}

async function learnMailboxChanges(states, answers) {
  if (answers.some((one) => one instanceof MethodError)) {
    await loadMailboxes();
    return;
  }
  const [changes, created, updated] = answers;
  states.Mailbox = changes.newState;
  for (const one of [...created.list, ...updated.list]) state.mailboxes.set(one.id, one);
  for (const id of changes.destroyed) state.mailboxes.delete(id);
}

/** Apply the changes of an account's Emails. Returns false if they are too many or unknown, so that the page begins anew. */
function learnEmailChanges(account, [changes, updated]) {
  if (changes instanceof MethodError || updated instanceof MethodError || changes.hasMoreChanges) {
    forgetAccount(account);
    return false;
  }
  findStates(account).Email = changes.newState;
  learnEmails({ ...updated, list: updated.list.filter((one) => state.emails.has(one.id)) });
  for (const id of changes.destroyed) {
    state.emails.delete(id);
    state.threads.delete(makeLoneThreadId(id));
  }
  if (changes.created.length && account === accountId()) announceArrivals(changes.created).catch(() => {});
  return true;
}
