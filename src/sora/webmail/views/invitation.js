// Finds the calendars in a message, and loads what shows them.

import { listWholeThread } from "../mail/emails.js";
import { findKind } from "../mail/part-kinds.js";
import { nothing } from "../templates.js";
import { loadModule } from "../modules.js";
import { changed } from "../store.js";
import { readText } from "./message-source.js";

const SIZE_MAX = 1_000_000; // octets
const PARTS_MAX = 10; // of a message that are read

/** What was read, by blob ids; null: it is still being read. */
const calendars = new Map();
/** The module that shows calendars, once it is loaded. */
let cards = null;

async function loadCalendar(part) {
  calendars.set(part.blobId, null);
  try {
    const [module, reader] = await Promise.all([loadModule("invitations/card.js"), loadModule("content/calendar.js")]);
    const text = await readText(part.blobId, part.charset, reader.joinCutCharacters);
    cards = module;
    calendars.set(part.blobId, reader.readCalendar(text));
    changed();
  } catch {
    calendars.delete(part.blobId);
  }
}

/** Return the parts of a message that are shown as calendars. Further and larger ones are attachments like any other. */
export function listCalendarParts(email) {
  return (email.attachments ?? []).filter((part) => part.size <= SIZE_MAX && findKind(part) === "calendar").slice(0, PARTS_MAX);
}

/** Return the calendars of a message that have been read, and begin to read the others. */
export function listCalendars(email) {
  const parts = listCalendarParts(email);
  for (const part of parts) if (!calendars.has(part.blobId)) loadCalendar(part);
  return parts.map((part) => ({ email, part, calendar: calendars.get(part.blobId) }));
}

/** Return the events of a message. */
export function invitations(email) {
  const own = listCalendars(email);
  if (!own.length) return nothing;
  const others = listWholeThread(email.threadId).filter(({ id }) => id !== email.id).flatMap(listCalendars);
  // An event's keyword depends on its position among all events of the message.
  if (!own.every(({ calendar }) => calendar)) return nothing;
  return cards.calendarCards(email, own, others.filter(({ calendar }) => calendar));
}
