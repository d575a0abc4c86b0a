// Signs the user in and out. The server keeps the sign-in in a cookie that no script can read.

import { accountId, ask, call, hasUser, restartPage, SignedOut, STORED_ACCOUNT, Unreachable } from "./jmap/connection.js";
import { forgetNotifications } from "./mail/notifications.js";
import { notify } from "./notices.js";
import { SignInRequests } from "./sign-in/requests.js";
import { changed, state } from "./store.js";
import { t } from "./texts/texts.js";
import { hasUnfinishedWork, sendChange, waitForSentChanges } from "./unfinished-work.js";
import { askToConfirm } from "./views/confirm.js";
import { forgetOtherCopies } from "./writing/local-copies.js";
import { closeDraft } from "./writing/saving.js";

const SIGN_IN_PATH = "/webmail/session";
const FORGETTING = 500; // milliseconds that signing out waits for the removal of notifications
const FINISHING = 3_000; // milliseconds that it waits for changes on their way, before it asks

/** What is stored while somebody is signed in, so that the page need not ask the server for that. */
const MARK = "signed-in";
/** The value of the mark if the user stays signed in when the browser is closed. */
const STAYS = "stays";

/** Return whether the browser probably has a valid cookie. */
export function isProbablySignedIn() {
  return localStorage.getItem(MARK) !== null;
}

/** Called after each sign-in. */
const followers = new Set();

/** Call a function after each sign-in. */
export function onSignIn(follower) {
  followers.add(follower);
}

export const requests = new SignInRequests(SIGN_IN_PATH);

/** A sign-in that is not complete: its next step, the offer of a first factor, and why the user is asked again. */
export const pending = { step: null, offer: null, stay: false, reason: "" };

/** Open the mail after the server has set the cookie. */
export async function completeSignIn({ address }, stay) {
  state.address = address;
  localStorage.setItem(MARK, stay ? STAYS : "");
  try {
    for (const follower of followers) await follower();
  } finally {
    Object.assign(pending, { step: null, offer: null, reason: "" });
  }
}

/** Sign in with a password. If a second factor must follow, the sign-in page asks for it. Throws `StepFailed`. */
export async function signIn(address, password, stay) {
  const answer = await requests.signIn(address, password, stay);
  if (!answer.step) return completeSignIn(answer, stay);
  const offer = answer.step === "enrol" ? await requests.offerFactor(answer) : null;
  Object.assign(pending, { step: answer, offer, stay });
  askForSignIn(pending.reason);
}

/** Show the sign-in page. Afterwards the user continues at the same place. */
export function askForSignIn(reason) {
  pending.reason = reason;
  state.access = "signed-out";
  changed();
}

/** Change the user's password, which ends all sign-ins. If the answer is lost, the end of this one tells the result. */
export async function changeOwnPassword(currentPassword, newPassword) {
  try {
    await call(["Password/change", { currentPassword, newPassword }]);
  } catch (error) {
    const hasEnded = () => call(["SignIn/get", { ids: [] }]).then(() => false, (reason) => reason instanceof SignedOut);
    if (!(error instanceof Unreachable && (await hasEnded()))) throw error;
  }
  await renewSignIn(newPassword);
}

/** Sign in again after the password has changed, for as long as before. */
function renewSignIn(password) {
  // The sign-in page confirms the change, if it must ask for a second factor.
  pending.reason = t("access.changed");
  return signIn(state.address, password, localStorage.getItem(MARK) === STAYS).catch(() => askForSignIn(pending.reason));
}

const waitAtMost = (time, task) => Promise.race([task, new Promise((resolve) => setTimeout(resolve, time))]);

/** Sign out here, or on all devices. Nothing of the mail stays in any tab of this browser. */
export async function signOut({ everywhere = false } = {}) {
  const questions = [state.recoveryCodes.length && "confirm.codes", !(await closeDraft()) && "confirm.unsaved"].filter(Boolean);
  await waitAtMost(FINISHING, waitForSentChanges());
  if (!questions.length && hasUnfinishedWork()) questions.push("confirm.unfinished");
  for (const key of questions) if (!(await askToConfirm(t(key), t("confirm.unsaved-do")))) return;
  const url = SIGN_IN_PATH + (everywhere ? "?everywhere" : "");
  const answer = await sendChange(null, (keepalive) => ask(url, { method: "DELETE", keepalive })).catch(() => null);
  if (!answer?.ok) {
    notify({ text: t("sign-in.not-ended") });
    return;
  }
  localStorage.removeItem(MARK);
  localStorage.removeItem(STORED_ACCOUNT);
  // Notifications show senders and subjects. The push service may be slow to answer, and the page must not stay for that.
  await waitAtMost(FORGETTING, forgetNotifications().catch(() => {}));
  followOtherTabs();
}

/** Empty the page if its user has signed out, or somebody else has signed in. */
function followOtherTabs() {
  if (!hasUser() || localStorage.getItem(STORED_ACCOUNT) === accountId()) return;
  forgetOtherCopies(localStorage.getItem(STORED_ACCOUNT));
  restartPage();
}

addEventListener("storage", followOtherTabs);
// A page that "Back" brings out of the browser's memory has missed the events of the meantime.
addEventListener("pageshow", followOtherTabs);
