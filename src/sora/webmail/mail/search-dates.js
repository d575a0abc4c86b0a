// The days that somebody means by a date in the search field.

import { locale } from "../texts/texts.js";

const YEAR_FIRST = /^(\d{4})(?:[-/.](\d\d?)(?:[-/.](\d\d?))?)?$|^(\d{4})(\d\d)(\d\d)$/;
const YEAR_LAST = /^(\d\d?)([-/.])(\d\d?)\2(\d{4})$/;
const AGE = /^(\d{1,4})([dwmy])$/i;
const EARLIEST_YEAR = 1900;

/** @typedef {{start: Date, end: Date} | "date" | "ambiguous"} Period from a midnight to a later one, or the problem */

/** Return a year, a month or a day. @returns {Period} */
function makePeriod(year, month, day) {
  const start = new Date(year, (month ?? 1) - 1, day ?? 1);
  if (year < EARLIEST_YEAR || start.getMonth() !== (month ?? 1) - 1 || start.getDate() !== (day ?? 1)) return "date";
  return { start, end: day ? new Date(year, month - 1, day + 1) : new Date(year, month ?? 12, 1) };
}

/** Return the number of the month whose name begins so, in the user's language or in English; 0 if none does. */
function findMonth(word) {
  for (const language of [locale, "en"]) {
    const months = new Set();
    for (let month = 1; month <= 12; month += 1) {
      // Beside a day, some languages decline the name.
      for (const day of [undefined, "numeric"]) {
        const parts = new Intl.DateTimeFormat(language, { month: "long", day }).formatToParts(new Date(2000, month - 1));
        if (parts.find(({ type }) => type === "month").value.toLowerCase().startsWith(word)) months.add(month);
      }
    }
    if (months.size === 1) return [...months][0];
  }
  return 0;
}

/** Return the period that a date means. A date such as 01/02/2026 is refused, not guessed. @returns {Period} */
export function readPeriod(typed, now = new Date()) {
  const text = typed.toLowerCase();
  for (const days of [0, -1]) {
    const words = [locale, "en"].map((one) => new Intl.RelativeTimeFormat(one, { numeric: "auto" }).format(days, "day"));
    const day = new Date(now.getFullYear(), now.getMonth(), now.getDate() + days);
    if (words.includes(text)) return makePeriod(day.getFullYear(), day.getMonth() + 1, day.getDate());
  }
  const [year, month, day] = YEAR_FIRST.exec(text)?.slice(1).filter(Boolean).map(Number) ?? [];
  if (year) return makePeriod(year, month, day);
  const last = YEAR_LAST.exec(text);
  if (last) {
    const [first, , second, itsYear] = last.slice(1).map(Number);
    if (last[2] === "." || first > 12 || first === second) return makePeriod(itsYear, second, first);
    return second > 12 ? makePeriod(itsYear, first, second) : "ambiguous";
  }
  const pieces = text.replace(/(?<=\d)(?:st|nd|rd|th|er)\b|\b(?:de|of)\b/g, " ").match(/\d+|\p{L}+/gu) ?? [];
  const [years, days, names] = [/^\d{4}$/, /^\d\d?$/, /^\p{L}{3,}$/u].map((kind) => pieces.filter((one) => kind.test(one)));
  if (years.length !== 1 || names.length !== 1 || days.length > 1 || pieces.length !== 2 + days.length) return "date";
  return makePeriod(Number(years[0]), findMonth(names[0]), days.length ? Number(days[0]) : undefined);
}

/** Return the day that lies so many days, weeks, months or years back, such as "2w". @returns {Period} */
export function readAge(typed, now = new Date()) {
  const [, count, unit] = AGE.exec(typed) ?? [];
  if (!unit) return "date";
  const back = (name) => (unit.toLowerCase() === name ? Number(count) : 0);
  const [year, month] = [now.getFullYear() - back("y"), now.getMonth() - back("m")];
  // A month before 31 March is the last day of February.
  const date = Math.min(now.getDate(), new Date(year, month + 1, 0).getDate());
  const day = new Date(year, month, date - back("d") - 7 * back("w"));
  return makePeriod(day.getFullYear(), day.getMonth() + 1, day.getDate());
}
