// Reads events from iCalendar texts (RFC 5545), as far as an invitation shows them.

import { fromDefinedZone } from "./time-zones.js";

/**
 * @typedef {object} CalendarTime
 * @property {Date} date
 * @property {boolean} isWholeDay
 * @property {number} writtenDay when the day begins that the calendar names, as if it were UTC
 * @property {(day: number) => CalendarTime} moveTo returns the same time of day on another `writtenDay`
 * @property {string} zone the name of a time zone that neither the browser nor the calendar knows, else empty
 *
 * @typedef {{name: string, parameters: Record<string, string>, value: string, text: string}} CalendarLine
 *
 * @typedef {object} CalendarPerson
 * @property {string | null} name
 * @property {string} email
 * @property {string} answer PARTSTAT in small letters
 * @property {string} sentBy the address of somebody who acts for this person, else empty
 *
 * @typedef {object} CalendarEvent
 * @property {CalendarLine[]} lines
 * @property {string} uid
 * @property {string} method such as REQUEST, CANCEL or REPLY
 * @property {string} summary
 * @property {string} location
 * @property {CalendarPerson | null} organizer
 * @property {CalendarPerson[]} attendees
 * @property {CalendarTime | null} start
 * @property {CalendarTime | null} end
 * @property {boolean} repeats
 * @property {string} rule the value of RRULE
 * @property {CalendarTime[]} added further dates (RDATE)
 * @property {CalendarTime[]} excluded (EXDATE)
 * @property {string} description
 * @property {string} comment
 * @property {string[]} links
 * @property {number} sequence
 * @property {string} stamp DTSTAMP as it is written
 * @property {boolean} isOneDate whether it is one date of a series
 * @property {CalendarTime | null} replaces the start that the series gives to that date
 * @property {boolean} includesLater whether the following dates change, too
 * @property {string[]} unread its lines that were not understood
 * @property {CalendarEvent[]} [changes] the other events with its UID: dates that were moved, changed or cancelled
 */

const TIME = /^(\d{4})(\d\d)(\d\d)(?:T(\d\d)(\d\d)(\d\d)(Z?))?$/;
/** The escapes in parameters (RFC 6868). */
const CARETS = { "^n": " ", "^^": "^", "^'": '"' };
const DAY = 86_400_000;
const LAST_DAY = Date.UTC(9999, 11, 31);
const CLOCK = Object.fromEntries(["year", "month", "day", "hour", "minute", "second"].map((part) => [part, "numeric"]));
const DURATION = /^\+?P(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)S)?)?$/;
/** The properties that an event has at most once. */
const SINGLE = "UID SEQUENCE STATUS SUMMARY LOCATION ORGANIZER DTSTART DTEND DURATION RRULE RECURRENCE-ID".split(" ");
const LINKS = ["URL", "CONFERENCE", "ATTACH", "X-GOOGLE-CONFERENCE", "X-MICROSOFT-SKYPETEAMSMEETINGURL"];
/** The properties that tell a reader nothing about the time, the place or the purpose. */
const TECHNICAL = /^(X-.*|DTSTAMP|CREATED|LAST-MODIFIED|CLASS|TRANSP|PRIORITY|CATEGORIES|COLOR|GEO|RELATED-TO|REQUEST-STATUS)$/;

/** The formats that tell the time of a zone, by its name. Making one takes far longer than using it. */
const clocks = new Map();

/** Return the octets of a calendar without the folds that cut a character of UTF-8 in two (RFC 5545 3.1). */
export function joinCutCharacters(octets) {
  const joined = new Uint8Array(octets.length);
  let length = 0;
  for (const octet of octets) {
    const isAfterFold = joined[length - 2] === 0x0a && (joined[length - 1] === 0x20 || joined[length - 1] === 0x09);
    if (isAfterFold && (octet & 0xc0) === 0x80) length -= joined[length - 3] === 0x0d ? 3 : 2;
    joined[length++] = octet;
  }
  return joined.subarray(0, length);
}

/** Yield the properties of a text. A line that is none has no name. @returns {Generator<CalendarLine>} */
function* readLines(text) {
  for (const line of text.replace(/\r?\n[ \t]/g, "").split(/[\r\n]+/)) {
    const [, name, rest] = /^([\w-]+)((?:;[\w-]+=(?:"[^"]*"|[^";:,]*)(?:,(?:"[^"]*"|[^";:,]*))*)*:.*)$/s.exec(line) ?? [];
    const parameters = {};
    if (!name) {
      if (line.trim()) yield { name: "", parameters, value: "", text: line };
      continue;
    }
    let at = 0;
    for (const found of rest.matchAll(/;([\w-]+)=((?:"[^"]*"|[^";:])*)/gy)) {
      parameters[found[1].toUpperCase()] = found[2].replaceAll('"', "").replace(/\^[n^']/g, (sign) => CARETS[sign]);
      at = found.index + found[0].length;
    }
    yield { name: name.toUpperCase(), parameters, value: rest.slice(at + 1), text: line };
  }
}

function unescape(value) {
  return value.replace(/\\([nN,;\\])/g, (_, one) => (one.toLowerCase() === "n" ? "\n" : one));
}

/** Return by how many milliseconds the clocks of a time zone are ahead of UTC at a moment. */
function findOffset(utc, zone) {
  if (!clocks.has(zone)) clocks.set(zone, new Intl.DateTimeFormat("en-US", { timeZone: zone, hourCycle: "h23", ...CLOCK }));
  const parts = clocks.get(zone).formatToParts(utc);
  const [month, day, year, hour, minute, second] = parts
    .filter((part) => part.type !== "literal")
    .map((part) => Number(part.value));
  return Date.UTC(year, month - 1, day, hour, minute, second) - utc;
}

/** Return the moment at which clocks of a time zone show a time that is given as if it were UTC. */
function fromZone(local, zone) {
  // A time that a change of the clocks skips or repeats has the offset from before the change (RFC 5545 3.3.5).
  const [before, after] = [local - DAY, local + DAY].map((moment) => findOffset(moment, zone));
  const holds = (offset) => findOffset(local - offset, zone) === offset;
  return new Date(local - (!holds(before) && holds(after) ? after : before));
}

/** Return the observances of the time zones that a calendar defines, by the names of the zones. */
function readZones(text) {
  const zones = new Map();
  let observances = [];
  let observance = null;
  for (const { name, value } of readLines(text)) {
    if (name === "BEGIN" && /^VTIMEZONE$/i.test(value)) observances = [];
    else if (name === "BEGIN" && /^(STANDARD|DAYLIGHT)$/i.test(value)) observances.push((observance = {}));
    else if (name === "END") observance = null;
    else if (name === "TZID") zones.set(unescape(value), observances);
    else if (observance) observance[name] = name === "RDATE" ? `${observance.RDATE ?? ""},${value}` : value;
  }
  return zones;
}

/** Return the time in a line; null if it has none that exists. @returns {CalendarTime | null} */
function readTime({ parameters, value: written }, zones) {
  const value = written.trim();
  const [, year, month, day, hour, minute] = TIME.exec(value) ?? [];
  const writtenDay = Date.UTC(+year, +month - 1, +day);
  if (new Date(writtenDay).getUTCMonth() !== month - 1 || hour > 24 || minute > 59) return null;
  const writeDay = (other) => new Date(other).toISOString().slice(0, 10).replaceAll("-", "");
  const moveTo = (other) => readTime({ parameters, value: writeDay(other) + value.slice(8) }, zones);
  return { ...readMoment({ parameters, value }, zones), writtenDay, moveTo };
}

function readMoment({ parameters, value }, zones) {
  const [, year, month, day, hour, minute, second, isUtc] = TIME.exec(value);
  if (!hour) return { date: new Date(+year, +month - 1, +day), isWholeDay: true, zone: "" };
  const utc = Date.UTC(+year, +month - 1, +day, +hour, +minute, +second);
  if (isUtc) return { date: new Date(utc), isWholeDay: false, zone: "" };
  const zone = parameters.TZID ?? "";
  const local = new Date(+year, +month - 1, +day, +hour, +minute, +second);
  try {
    // The calendar's own definition of a name comes first (RFC 5545 3.2.19).
    const date = zone ? (fromDefinedZone(zones.get(zone) ?? [], utc) ?? fromZone(utc, zone)) : local;
    return { date, isWholeDay: false, zone: "" };
  } catch {
    return { date: local, isWholeDay: false, zone };
  }
}

function addDuration(start, value) {
  const [, weeks, days, hours, minutes, seconds] = (DURATION.exec(value) ?? []).map((one) => Number(one ?? 0));
  const dayCount = (weeks || 0) * 7 + (days || 0);
  const length = (((hours || 0) * 60 + (minutes || 0)) * 60 + (seconds || 0)) * 1000;
  // Days are counted in the calendar, because the one on which the clocks change does not have 24 hours (RFC 5545 3.3.6).
  const day = start.writtenDay + dayCount * DAY;
  const last = day <= LAST_DAY ? start.moveTo(day) : null;
  return last && { ...last, date: new Date(last.date.getTime() + length) };
}

/** Return the address in a `mailto:` URI (RFC 6068). Escapes stay if they are wrong, or hide more than one plain address. */
function readMailto(uri) {
  const written = uri.replace(/^mailto:/i, "").split("?")[0].trim();
  try {
    const address = decodeURIComponent(written);
    return /^[^\p{C}\s<>,;@]+@[^\p{C}\s<>,;@]+$/u.test(address) ? address : written;
  } catch {
    return written;
  }
}

function readPerson({ parameters, value }) {
  const email = /^mailto:/i.test(value) ? readMailto(value) : (parameters.EMAIL ?? "");
  const name = parameters.CN && parameters.CN !== email ? parameters.CN : null;
  const sentBy = readMailto(parameters["SENT-BY"] ?? "");
  return { name, email, answer: parameters.PARTSTAT?.toLowerCase() ?? "", sentBy };
}

/** Return the method of a calendar, the lines of each of its events, those of its time zones, and what is none of these. */
function splitEvents(text) {
  const [events, zones, inside, unread] = [[], [], [], []];
  let method = "";
  for (const line of readLines(text)) {
    if (line.name === "BEGIN") inside.push(line.value.trim().toUpperCase());
    if (inside[1] === "VTIMEZONE") zones.push(line);
    if (line.name === "END") inside.pop();
    else if (line.name === "BEGIN" && inside.at(-1) === "VEVENT") events.push([]);
    else if (line.name === "METHOD") method = line.value.trim().toUpperCase();
    else if (inside.at(-1) === "VEVENT") events.at(-1).push(line);
    else if (/^V(TODO|JOURNAL|FREEBUSY|POLL)$/.test(inside.at(-1)) && /^(BEGIN|SUMMARY)$/.test(line.name)) unread.push(line.text);
  }
  return { method, events, zones, unread };
}

/** Return the event that some lines describe. A line that no property takes is in `unread`. @returns {CalendarEvent} */
function readEvent(lines, method, zones) {
  const understood = new Set();
  /** Return the values of the lines with a name. `read` returns null for a line that it does not understand. */
  const takeAll = (name, read = (line) => unescape(line.value)) => {
    const named = lines.filter((line) => line.name === name);
    return (SINGLE.includes(name) ? named.slice(0, 1) : named).flatMap((line) => {
      const values = [read(line)].flat();
      if (!values.includes(null)) understood.add(line);
      return values.filter((value) => value !== null);
    });
  };
  const take = (name, read) => takeAll(name, read)[0] ?? null;
  const toTime = (line) => readTime(line, zones);
  const toTimes = (line) => line.value.split(",").map((value) => toTime({ ...line, value: value.split("/")[0] }));
  const toLink = ({ value }) => (/^https?:\/\/\S+$/i.test(value) ? value : null);
  const start = take("DTSTART", toTime);
  const toEnd = ({ value }) => (!DURATION.test(value) ? null : start ? addDuration(start, value) : []);
  const recurrence = lines.find((line) => line.name === "RECURRENCE-ID");
  const [rule, added] = [take("RRULE") ?? "", takeAll("RDATE", toTimes)];
  const event = {
    lines,
    // Some calendars cancel an event by sending it again with this status.
    method: /^CANCELLED$/i.test(take("STATUS")) && method !== "REPLY" ? "CANCEL" : method,
    uid: take("UID") ?? "",
    sequence: Number(take("SEQUENCE")) || 0,
    stamp: take("DTSTAMP") ?? "",
    summary: take("SUMMARY") ?? "",
    location: take("LOCATION") ?? "",
    description: takeAll("DESCRIPTION").join("\n").trim(),
    comment: takeAll("COMMENT").join("\n").trim(),
    links: [...new Set(LINKS.flatMap((name) => takeAll(name, toLink)))],
    organizer: take("ORGANIZER", readPerson),
    attendees: takeAll("ATTENDEE", readPerson),
    start,
    end: take("DTEND", toTime) ?? take("DURATION", toEnd),
    repeats: Boolean(rule || added.length),
    rule,
    added,
    excluded: takeAll("EXDATE", toTimes),
    isOneDate: Boolean(recurrence),
    replaces: take("RECURRENCE-ID", toTime),
    includesLater: /^THISANDFUTURE$/i.test(recurrence?.parameters.RANGE),
  };
  const isTechnical = ({ name }) => TECHNICAL.test(name) && (name !== "X-ALT-DESC" || event.description);
  const unread = lines.filter((line) => !understood.has(line) && !isTechnical(line) && (line.value || !line.name));
  return { ...event, unread: unread.map((line) => line.text) };
}

/**
 * Return the events of a text, one for each UID: a series rather than one of its changed dates.
 * @returns {{events: CalendarEvent[], zones: CalendarLine[], unread: string[]}} `unread`: tasks and other entries
 */
export function readCalendar(text) {
  const { method, events, zones, unread } = splitEvents(text);
  const observances = readZones(text);
  const byUid = new Map();
  for (const lines of events) {
    const event = readEvent(lines, method, observances);
    const key = event.uid || event;
    (byUid.get(key) ?? byUid.set(key, []).get(key)).push(event);
  }
  const join = (all) => {
    const main = all.find((one) => !one.isOneDate) ?? all[0];
    return { ...main, changes: all.filter((one) => one !== main) };
  };
  return { events: [...byUid.values()].map(join), zones, unread };
}
