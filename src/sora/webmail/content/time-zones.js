// Time zones that a calendar defines itself (RFC 5545 3.6.5), as Outlook does for its own names.

const WEEKDAYS = ["SU", "MO", "TU", "WE", "TH", "FR", "SA"];
const LOCAL_TIME = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)/;
const OFFSET = /^([+-])(\d\d)(\d\d)/;

/** @typedef {Record<string, string>} Observance The properties of a STANDARD or DAYLIGHT component, by their names. */

/** Return a time as if it were UTC, in milliseconds; NaN if the text is none. */
function readLocalTime(text) {
  const [, year, month, ...rest] = (LOCAL_TIME.exec(text ?? "") ?? []).map(Number);
  return Date.UTC(year, month - 1, ...rest);
}

function readOffset(text) {
  const [, sign, hours, minutes] = OFFSET.exec(text ?? "") ?? [];
  return (sign === "-" ? -1 : 1) * (hours * 60 + Number(minutes)) * 60_000;
}

/** Return when a yearly rule, such as "the last Sunday of March", applies in a year. */
function findOnset(rule, start, year) {
  const month = rule.BYMONTH ? rule.BYMONTH - 1 : start.getUTCMonth();
  const [, position, weekday] = /^([+-]?\d)?([A-Z]{2})$/.exec(rule.BYDAY ?? "") ?? [];
  const numbers = rule.BYMONTHDAY?.split(",").map(Number) ?? (weekday ? null : [start.getUTCDate()]);
  const days = Array.from({ length: 31 }, (_, day) => new Date(Date.UTC(year, month, day + 1))).filter(
    (day) =>
      day.getUTCMonth() === month &&
      (!weekday || WEEKDAYS[day.getUTCDay()] === weekday) &&
      (!numbers || numbers.includes(day.getUTCDate())),
  );
  const day = days.at(position > 0 ? position - 1 : Number(position ?? 0));
  return Number(day) + (start.getUTCHours() * 60 + start.getUTCMinutes()) * 60_000;
}

/** Return the local time after which a yearly rule no longer applies. */
function findRuleEnd({ UNTIL: until, COUNT: count }, start, offset) {
  if (count) return Date.UTC(new Date(start).getUTCFullYear() + Number(count), 0) - 1;
  const end = readLocalTime(until?.length === 8 ? `${until}T235959` : until);
  return Number.isNaN(end) ? Infinity : end + (until.endsWith("Z") ? offset : 0);
}

/** Return the times around a local time at which an observance begins. @param {Observance} observance */
function listOnsets(observance, local) {
  const start = readLocalTime(observance.DTSTART);
  const onsets = [start, ...(observance.RDATE ?? "").split(",").map(readLocalTime)];
  if (!observance.RRULE) return onsets;
  const rule = Object.fromEntries(observance.RRULE.toUpperCase().split(";").map((part) => part.split("=")));
  const end = findRuleEnd(rule, start, readOffset(observance.TZOFFSETFROM) || 0);
  // Where summer time was abolished, the last onset of a rule that has ended is still in force.
  const year = new Date(Math.min(local, end)).getUTCFullYear();
  const yearly = [year - 1, year].map((one) => findOnset(rule, new Date(start), one));
  return [...onsets, ...yearly.filter((onset) => onset >= start && onset <= end)];
}

/**
 * Return the moment at which the clocks of a zone show a time that is given as if it were UTC; null if the zone does not say.
 * @param {Observance[]} observances
 * @param {number} local
 */
export function fromDefinedZone(observances, local) {
  let [latest, offset] = [-Infinity, NaN];
  for (const observance of observances) {
    // A time that the change of the clocks skips has the offset from before the change (RFC 5545 3.3.5).
    const skipped = Math.max(0, readOffset(observance.TZOFFSETTO) - readOffset(observance.TZOFFSETFROM)) || 0;
    for (const onset of listOnsets(observance, local)) {
      if (onset + skipped <= local && onset > latest) [latest, offset] = [onset, readOffset(observance.TZOFFSETTO)];
    }
  }
  return Number.isNaN(offset) ? null : new Date(local - offset);
}
