// Dates and sizes as people read them.

import { locale, numericLocale } from "./texts/texts.js";

const DAY = 86_400_000;
const WEEK = 7; // days

/** @type {Map<string, Intl.DateTimeFormat>} */
const formats = new Map();

function format(date, options, tag = locale) {
  const key = tag + JSON.stringify(options);
  if (!formats.has(key)) formats.set(key, new Intl.DateTimeFormat(tag, options));
  return formats.get(key).format(date);
}

/** Return how many days of the calendar have passed since a date; they have 23 or 25 hours when the clocks change. */
function countDaysSince(date, now) {
  const [then, today] = [date, now].map((moment) => Date.UTC(moment.getFullYear(), moment.getMonth(), moment.getDate()));
  return (today - then) / DAY;
}

/** Return a date for a list: the time today or below the heading of its day, the weekday within a week, else the day. */
export function shortDate(text, { hasHeading = false } = {}) {
  const date = new Date(text);
  const now = new Date();
  const age = countDaysSince(date, now);
  const isThisWeek = age >= 0 && age < WEEK;
  if (age === 0 || (isThisWeek && hasHeading)) return format(date, { hour: "numeric", minute: "2-digit" });
  if (isThisWeek) return format(date, { weekday: "short" });
  if (date.getFullYear() === now.getFullYear()) return format(date, { day: "numeric", month: "short" });
  return format(date, { day: "2-digit", month: "2-digit", year: "numeric" }, numericLocale);
}

/** Return the heading for a date in a list: "Today", "Yesterday", the weekday within a week, else the month. */
export function dayGroup(text, now = new Date()) {
  const date = new Date(text);
  const age = countDaysSince(date, now);
  let name;
  if (age === 0 || age === 1) name = new Intl.RelativeTimeFormat(locale, { numeric: "auto" }).format(-age, "day");
  else if (age > 1 && age < WEEK) name = format(date, { weekday: "long" });
  else name = format(date, date.getFullYear() === now.getFullYear() ? { month: "long" } : { month: "long", year: "numeric" });
  return name[0].toLocaleUpperCase(locale) + name.slice(1);
}

/** Return a date with everything. @param {string} text */
export function fullDate(text) {
  return format(new Date(text), { dateStyle: "full", timeStyle: "short" });
}

/** Return a date with its time, for a message. @param {string} text */
export function mediumDate(text) {
  const date = new Date(text);
  const isThisYear = date.getFullYear() === new Date().getFullYear();
  const day = { day: "numeric", month: "short", ...(isThisYear ? {} : { year: "numeric" }) };
  return format(date, { ...day, hour: "numeric", minute: "2-digit" });
}

/** Return a size such as "1.2 MB". @param {number} octets */
export function formatSize(octets) {
  const units = ["byte", "kilobyte", "megabyte", "gigabyte"];
  const power = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, octets)) / 3));
  const options = { style: "unit", unit: units[power], unitDisplay: power ? "short" : "long", maximumSignificantDigits: 2 };
  return new Intl.NumberFormat(locale, /** @type {Intl.NumberFormatOptions} */ (options)).format(octets / 1000 ** power);
}

/**
 * Return when an event is, from its start to its end.
 * @param {import("./content/calendar.js").CalendarTime} start
 * @param {import("./content/calendar.js").CalendarTime | null} end
 */
export function formatRange(start, end) {
  const format = new Intl.DateTimeFormat(
    locale,
    start.isWholeDay ? { dateStyle: "full" } : { dateStyle: "full", timeStyle: "short" },
  );
  // The end of an event of whole days is the day after its last one.
  const last = end && new Date(end.date);
  if (end?.isWholeDay) last.setDate(last.getDate() - 1);
  const text = last && last > start.date ? format.formatRange(start.date, last) : format.format(start.date);
  return start.zone ? `${text} (${start.zone})` : text;
}

/** Return the moment at which a local day such as "2027-01-08" begins, or the one some days later. */
export function toMoment(day, daysLater = 0) {
  const [year, month, date] = day.split("-").map(Number);
  return new Date(year, month - 1, date + daysLater).toISOString().replace(/\.\d+Z$/, "Z");
}

/** Return the local day of a moment, such as "2027-01-08". */
export function toDay(moment) {
  const date = new Date(moment);
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 10);
}

/** Whether a moment has passed; false without one. */
export const isPast = (moment) => Date.parse(moment) <= Date.now();

/** Return the earliest last day of a period that is still to have an effect. `first` may be empty. */
export const findEarliestEnd = (first) => [first, toDay(Date.now())].sort()[1];
