// Tells of new mail in the inbox while the page is not looked at, if the user has allowed it.

import { call } from "../jmap/connection.js";
import { loadModule } from "../modules.js";
import { go } from "../routes.js";
import { changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import { findRole } from "./mailboxes.js";

const TOLD_MAX = 3; // messages of one moment that are announced
const ICON = "/webmail/app-icon.png";
/** What is stored if the user has switched notifications off; the browser's permission cannot be given back. */
const STORED_OFF = "no-notifications";

/** Whether notifications also come while the page is closed. */
let isPushed = false;

/** Return "denied", "off", "on" or "pushed". Browsers offer notifications only with TLS or on this computer. */
export function readNotificationState() {
  if (!("Notification" in globalThis) || Notification.permission === "denied") return "denied";
  if (Notification.permission === "default" || localStorage.getItem(STORED_OFF)) return "off";
  return isPushed ? "pushed" : "on";
}

const isOn = () => ["on", "pushed"].includes(readNotificationState());

export function mayAskForNotifications() {
  return readNotificationState() === "off";
}

export async function askForNotifications() {
  await Notification.requestPermission();
  localStorage.removeItem(STORED_OFF);
  changed();
  await renewPush();
}

/** Subscribe to Web Push or extend that, if notifications are on. Without it they come only while the page is open. */
export async function renewPush() {
  if (!isOn() || !navigator.serviceWorker) return;
  const subscribe = async () => (await loadModule("mail/push.js")).subscribe();
  // Tabs that start together would end each other's subscriptions.
  isPushed = await navigator.locks.request("push", subscribe).catch(() => false);
  changed();
}

/** Remove the notifications that are shown, the browser's subscription, and what the worker has stored. */
export async function forgetNotifications() {
  isPushed = false;
  const registration = await navigator.serviceWorker?.getRegistration();
  if (!registration) return;
  for (const shown of (await registration.getNotifications?.()) ?? []) shown.close();
  await (await registration.pushManager?.getSubscription())?.unsubscribe();
  await Promise.all([registration.unregister(), caches.delete("notifications")]);
}

export async function stopNotifications() {
  localStorage.setItem(STORED_OFF, "yes");
  changed();
  // Either is enough: the server ends a subscription that the push service no longer knows.
  await Promise.allSettled([forgetNotifications(), loadModule("mail/push.js").then(({ unsubscribe }) => unsubscribe())]);
}

function openThread(thread) {
  if (state.access === "signed-in") go({ page: "mail", mailbox: "", query: "", thread: thread ?? "" });
}

// The worker tells which of its notifications was clicked.
navigator.serviceWorker?.addEventListener("message", (event) => openThread(event.data.threadId));

/** Announce messages that have just arrived. The worker uses the same tags, so none is shown twice. @param {string[]} ids */
export async function announceArrivals(ids) {
  if (!document.hidden || !isOn()) return;
  const properties = ["from", "subject", "threadId", "mailboxIds", "keywords"];
  const [answer] = await call(["Email/get", { ids: ids.slice(-TOLD_MAX), properties }]);
  const registration = await navigator.serviceWorker?.getRegistration();
  const inbox = findRole("inbox");
  for (const { id, from, subject, threadId, mailboxIds, keywords } of answer.list) {
    if (keywords.$seen || !mailboxIds[inbox?.id]) continue;
    const title = from?.[0]?.name || from?.[0]?.email || t("notifications.new-mail");
    const options = { body: subject || "", tag: id, icon: ICON, data: { threadId } };
    // Telephones show only the notifications of a worker.
    if (registration?.active) await registration.showNotification(title, options);
    else {
      new Notification(title, options).addEventListener("click", (event) => {
        focus();
        openThread(threadId);
        event.target.close();
      });
    }
  }
}
