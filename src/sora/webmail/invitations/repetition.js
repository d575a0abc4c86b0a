// Says in words how an event repeats, and finds its first date (RFC 5545 3.3.10).

import { locale, t } from "../texts/texts.js";

const WEEKDAYS = ["SU", "MO", "TU", "WE", "TH", "FR", "SA"];
const FREQUENCIES = ["DAILY", "WEEKLY", "MONTHLY", "YEARLY"];
const KNOWN = ["FREQ", "INTERVAL", "COUNT", "UNTIL", "WKST", "BYDAY", "BYMONTHDAY", "BYMONTH", "BYSETPOS"];
const POSITIONS = { 1: "first", 2: "second", 3: "third", 4: "fourth", 5: "fifth", "-1": "last" };
const DAY = 86_400_000;
const A_SUNDAY = Date.UTC(2023, 0, 1);
const WORKING_DAYS = "FR,MO,TH,TU,WE";
const SEARCHED_DAYS = 1_500; // after the start of a series, within which its first date is looked for

function parseRule(written) {
  return Object.fromEntries(written.toUpperCase().split(";").filter(Boolean).map((part) => part.split("=")));
}

function formatDay(time, options) {
  return new Intl.DateTimeFormat(locale, { timeZone: "UTC", ...options }).format(time);
}

function joinWords(words) {
  return new Intl.ListFormat(locale).format([...new Set(words)]);
}

/** Return the days of a rule in words, moved by some days; an empty text if it names none, null if it is too odd. */
function describeDays(rule, shift) {
  if (rule.BYMONTHDAY) {
    if (rule.BYDAY || rule.BYSETPOS || !/^(-1|[\d,]+)$/.test(rule.BYMONTHDAY)) return null;
    return rule.BYMONTHDAY === "-1" ? t("repeat.last-day") : t("repeat.days", { days: joinWords(rule.BYMONTHDAY.split(",")) });
  }
  if (!rule.BYDAY) return rule.BYSETPOS ? null : "";
  if (rule.BYSETPOS in POSITIONS && rule.BYDAY.split(",").sort().join() === WORKING_DAYS) {
    return t(`repeat.${POSITIONS[rule.BYSETPOS]}`, { day: t("repeat.working-day") });
  }
  const days = rule.BYDAY.split(",").map((day) => /^\+?(-?\d)?(SU|MO|TU|WE|TH|FR|SA)$/.exec(day));
  if (days.includes(null) || (rule.BYSETPOS && days.length > 1)) return null;
  const positions = days.map(([, position]) => position ?? rule.BYSETPOS);
  const names = days.map(([, , day]) => formatDay(A_SUNDAY + (WEEKDAYS.indexOf(day) + shift) * DAY, { weekday: "long" }));
  if (!positions.some(Boolean)) return t("repeat.weekdays", { days: joinWords(names) });
  if (!positions.every((position) => position in POSITIONS)) return null;
  return joinWords(names.map((day, at) => t(`repeat.${POSITIONS[positions[at]]}`, { day })));
}

function describeEnd({ COUNT, UNTIL }) {
  if (COUNT > 0) return t("repeat.count", { count: Number(COUNT) });
  const [, year, month, day, hour, minute] = /^(\d{4})(\d\d)(\d\d)(?:T(\d\d)(\d\d)\d\dZ)?/.exec(UNTIL ?? "") ?? [];
  if (!year) return "";
  const last = hour ? Date.UTC(year, month - 1, day, hour, minute) : new Date(year, month - 1, day);
  return t("repeat.until", { date: new Intl.DateTimeFormat(locale, { dateStyle: "long" }).format(last) });
}

/**
 * Return the rule of an event in words: an empty text if it has none, and null if it is not understood.
 * @param {import("../content/calendar.js").CalendarEvent} event
 */
export function describeRepetition({ rule: written, start }) {
  if (!written) return "";
  const rule = parseRule(written);
  // The organizer's Monday evening may be the reader's Tuesday morning.
  const local = start && Date.UTC(start.date.getFullYear(), start.date.getMonth(), start.date.getDate());
  const shift = start ? Math.round((local - start.writtenDay) / DAY) : 0;
  const isWeekly = rule.FREQ === "WEEKLY" || rule.FREQ === "DAILY";
  const days = describeDays(rule, isWeekly ? shift : 0);
  const months = rule.BYMONTH?.split(",").map(Number) ?? [];
  const isKnown = FREQUENCIES.includes(rule.FREQ) && Object.keys(rule).every((name) => KNOWN.includes(name));
  if (!isKnown || days === null || !months.every((month) => month >= 1 && month <= 12)) return null;
  const names = months.map((month) => formatDay(Date.UTC(2023, month - 1), { month: "long" }));
  const words = [
    t(`repeat.${rule.FREQ.toLowerCase()}`, { count: Number(rule.INTERVAL) || 1 }),
    days,
    names.length && t("repeat.months", { months: joinWords(names) }),
    days && shift && !isWeekly && t("repeat.organizers-time"),
  ];
  return [words.filter(Boolean).join(" "), describeEnd(rule)].filter(Boolean).join(", ");
}

/** Whether a day is among those that a rule names within a week or month. Both days are dates in UTC. */
function isNamedDay(rule, day, first) {
  const [number, weekday] = [day.getUTCDate(), WEEKDAYS[day.getUTCDay()]];
  const fromEnd = number - 1 - new Date(Date.UTC(day.getUTCFullYear(), day.getUTCMonth() + 1, 0)).getUTCDate();
  const has = (list, ...values) => list.replaceAll("+", "").split(",").some((one) => values.map(String).includes(one));
  const months = rule.BYMONTH ?? (rule.FREQ === "YEARLY" ? String(first.getUTCMonth() + 1) : "");
  if (months && !has(months, day.getUTCMonth() + 1)) return false;
  if (rule.BYMONTHDAY) return has(rule.BYMONTHDAY, number, fromEnd);
  if (rule.BYDAY) return has(rule.BYDAY, weekday, Math.ceil(number / 7) + weekday, Math.floor(fromEnd / 7) + weekday);
  if (rule.FREQ === "WEEKLY") return day.getUTCDay() === first.getUTCDay();
  return rule.FREQ === "DAILY" || number === first.getUTCDate();
}

/** Return the number of the day, week, month or year in which a day lies. */
function findPeriod({ FREQ, WKST = "MO" }, day) {
  if (FREQ === "DAILY") return day / DAY;
  if (FREQ === "WEEKLY") return Math.floor(((day - A_SUNDAY) / DAY - WEEKDAYS.indexOf(WKST)) / 7);
  return FREQ === "MONTHLY" ? day.getUTCFullYear() * 12 + day.getUTCMonth() : day.getUTCFullYear();
}

/** Yield the starts that follow the first one, for a rule that `describeRepetition` understands. */
function* listLaterStarts(rule, start) {
  const first = new Date(start.writtenDay);
  let count = 1;
  for (let days = 1; days < SEARCHED_DAYS && !(count >= rule.COUNT); days += 1) {
    const day = new Date(start.writtenDay + days * DAY);
    const isSkipped = (findPeriod(rule, day) - findPeriod(rule, first)) % (Number(rule.INTERVAL) || 1);
    if (isSkipped || !isNamedDay(rule, day, first)) continue;
    if (rule.BYSETPOS) {
      const month = Array.from({ length: 31 }, (_, at) => new Date(Date.UTC(day.getUTCFullYear(), day.getUTCMonth(), at + 1)));
      const named = month.filter((one) => one.getUTCMonth() === day.getUTCMonth() && isNamedDay(rule, one, first));
      if (Number(named.at(rule.BYSETPOS > 0 ? rule.BYSETPOS - 1 : rule.BYSETPOS)) !== Number(day)) continue;
    }
    const next = start.moveTo(day);
    const written = (/Z$/.test(rule.UNTIL) ? next.date : day).toISOString().replace(/[-:]|\.\d+/g, "");
    if (rule.UNTIL && written.slice(0, rule.UNTIL.length) > rule.UNTIL) return;
    count += 1;
    yield next;
  }
}

/**
 * Return the first start of an event that is neither excluded nor replaced by another event; null if none is found.
 * @param {import("../content/calendar.js").CalendarEvent} event
 */
export function findFirstStart(event) {
  const { start, excluded, changes = [] } = event;
  const gone = [...excluded, ...changes.map((one) => one.replaces).filter(Boolean)];
  const isAt = (time, one) => (one.isWholeDay ? one.writtenDay === time.writtenDay : Number(one.date) === Number(time.date));
  const takesPlace = (time) => !gone.some((one) => isAt(time, one));
  if (!start || takesPlace(start)) return start;
  const found = event.added.filter(takesPlace);
  for (const later of describeRepetition(event) ? listLaterStarts(parseRule(event.rule), start) : []) {
    if (takesPlace(later) && found.push(later)) break;
  }
  return found.sort((a, b) => a.date - b.date)[0] ?? null;
}
