// Reads events from iCalendar texts (RFC 5545), as far as an invitation shows them.

import { fromDefinedZone } from "./time-zones.js";

/**
 * @typedef {object} CalendarTime
 * @property {Date} date
 * @property {boolean} isWholeDay
 * @property {string} zone the name of a time zone that neither the browser nor the calendar knows, else empty
 *
 * @typedef {object} CalendarEvent
 * @property {string} method such as REQUEST, CANCEL or REPLY
 * @property {string} summary
 * @property {string} location
 * @property {string} organizer
 * @property {string[]} attendees
 * @property {CalendarTime | null} start
 * @property {CalendarTime | null} end
 * @property {boolean} repeats
 */

const TIME = /^(\d{4})(\d\d)(\d\d)(?:T(\d\d)(\d\d)(\d\d)(Z?))?$/;
const DURATION = /^P(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)S)?)?$/;

/** Return the properties of a text: name, parameters and value of each line. */
function* readLines(text) {
  for (const line of text.replace(/\r?\n[ \t]/g, "").split(/\r?\n/)) {
    const [, name, rest] = /^([\w-]+)((?:;[\w-]+=(?:"[^"]*"|[^";:,]*)(?:,(?:"[^"]*"|[^";:,]*))*)*:.*)$/.exec(line) ?? [];
    if (!name) continue;
    const parameters = {};
    let at = 0;
    for (const found of rest.matchAll(/;([\w-]+)=("[^"]*"|[^";:]*)/gy)) {
      parameters[found[1].toUpperCase()] = found[2].replaceAll('"', "");
      at = found.index + found[0].length;
    }
    yield { name: name.toUpperCase(), parameters, value: rest.slice(at + 1) };
  }
}

function unescape(value) {
  return value.replace(/\\([nN,;\\])/g, (_, one) => (one.toLowerCase() === "n" ? "\n" : one));
}

/** Return the moment at which clocks of a time zone show a time that is given as if it were UTC. */
function fromZone(utc, zone) {
  const parts = new Intl.DateTimeFormat("en-US", {
    timeZone: zone,
    hourCycle: "h23",
    year: "numeric",
    month: "numeric",
    day: "numeric",
    hour: "numeric",
    minute: "numeric",
    second: "numeric",
  }).formatToParts(utc);
  const [month, day, year, hour, minute, second] = parts
    .filter((part) => part.type !== "literal")
    .map((part) => Number(part.value));
  return new Date(2 * utc - Date.UTC(year, month - 1, day, hour, minute, second));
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

/** @returns {CalendarTime | null} */
function readTime({ parameters, value }, zones) {
  const [, year, month, day, hour, minute, second, isUtc] = TIME.exec(value) ?? [];
  if (!year) return null;
  if (!hour) return { date: new Date(+year, +month - 1, +day), isWholeDay: true, zone: "" };
  const utc = Date.UTC(+year, +month - 1, +day, +hour, +minute, +second);
  if (isUtc) return { date: new Date(utc), isWholeDay: false, zone: "" };
  const zone = parameters.TZID ?? "";
  const local = new Date(+year, +month - 1, +day, +hour, +minute, +second);
  try {
    return { date: zone ? fromZone(utc, zone) : local, isWholeDay: false, zone: "" };
  } catch {
    const date = fromDefinedZone(zones.get(zone) ?? [], utc);
    return { date: date ?? local, isWholeDay: false, zone: date ? "" : zone };
  }
}

function addDuration(start, value) {
  const [, weeks, days, hours, minutes, seconds] = (DURATION.exec(value) ?? []).map((one) => Number(one ?? 0));
  const length = (((((weeks || 0) * 7 + (days || 0)) * 24 + (hours || 0)) * 60 + (minutes || 0)) * 60 + (seconds || 0)) * 1000;
  return { ...start, date: new Date(start.date.getTime() + length) };
}

function readPerson({ parameters, value }) {
  return parameters.CN || value.replace(/^mailto:/i, "");
}

/** Return the first event of a text; null if there is none. @returns {CalendarEvent | null} */
export function readEvent(text) {
  const event = { method: "", summary: "", location: "", organizer: "", attendees: [], start: null, end: null, repeats: false };
  const inside = [];
  const times = {};
  let duration = "";
  let isFound = false;
  for (const line of readLines(text)) {
    if (line.name === "BEGIN") inside.push(line.value.toUpperCase());
    else if (line.name === "END" && inside.pop() === "VEVENT") break;
    else if (line.name === "METHOD") event.method = line.value.toUpperCase();
    if (inside.at(-1) !== "VEVENT") continue;
    isFound = true;
    if (line.name === "SUMMARY") event.summary = unescape(line.value);
    else if (line.name === "LOCATION") event.location = unescape(line.value);
    else if (line.name === "ORGANIZER") event.organizer = readPerson(line);
    else if (line.name === "ATTENDEE") event.attendees.push(readPerson(line));
    else if (line.name === "DTSTART") times.start = line;
    else if (line.name === "DTEND") times.end = line;
    else if (line.name === "DURATION") duration = line.value;
    else if (line.name === "RRULE") event.repeats = true;
  }
  const zones = readZones(text);
  for (const [name, line] of Object.entries(times)) event[name] = readTime(line, zones);
  if (event.start && !event.end && duration) event.end = addDuration(event.start, duration);
  return isFound ? event : null;
}
