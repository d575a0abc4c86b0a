// Shows invitations and other news of calendars. This folder is loaded with the first one.

import { withLinks } from "../content/links.js";
import { Unreachable } from "../jmap/connection.js";
import { html, nothing } from "../templates.js";
import { describeFailure } from "../mail/changes.js";
import { partUrl } from "../mail/emails.js";
import { listIdentities, makeOwnAddressTest } from "../mail/identities.js";
import { isOfOthers } from "../mail/mailboxes.js";
import { notify } from "../notices.js";
import { changed } from "../store.js";
import { t } from "../texts/texts.js";
import { formatRange, mediumDate } from "../times.js";
import { askToConfirm } from "../views/confirm.js";
import { icon } from "../views/icons.js";
import { describeRepetition, findFirstStart } from "./repetition.js";
import { answerEvent, ANSWERS, findAnswer, listAnswers, listGuests, separateDates } from "./replying.js";

const KINDS = { REQUEST: "request", CANCEL: "cancel", REPLY: "reply", COUNTER: "counter", DECLINECOUNTER: "counter-declined" };
const ATTENDEES_MAX = 30; // that are named
const EVENTS_MAX = 20; // of a message that are shown
const DATES_MAX = 200; // changed, added or excluded dates of an event that are shown
const UNREAD_MAX = 20; // lines that are shown
const UNREAD_LENGTH_MAX = 200; // characters
/** The line with which Google Calendar encloses its own instructions in a description. */
const GOOGLE_RULE = /-::~[:~]{10,}-/;

/**
 * @typedef {object} ReadPart
 * @property {import("../jmap/types.js").Email} email
 * @property {import("../jmap/types.js").BodyPart} part
 * @property {ReturnType<import("../content/calendar.js").readCalendar>} calendar
 */

/** The events whose answer is being sent. */
const sending = new WeakSet();
/** The rows with the facts of each event, which take long to write. */
const factRows = new WeakMap();
/** The events that get a card each, by the event of the calendar that has them. */
const shownEvents = new WeakMap();

const findSender = (email) => email.from?.[0]?.email.toLowerCase() ?? "";
const joinAddresses = (people) => people.map(({ email }) => email).join(", ");

async function sendAnswer(email, shown, answer) {
  const { event, position } = shown;
  // In a shared mailbox, the answer that was given may be somebody else's.
  if (sending.has(event) || (findAnswer(email, position) === answer && !isOfOthers(email))) return;
  if (event.method === "COUNTER" && answer === "accepted") {
    const question = t("invitation.confirm-update", { addresses: joinAddresses(listGuests(event, email)) });
    if (!(await askToConfirm(question, t("write.send")))) return;
  }
  sending.add(event);
  changed();
  try {
    const { to, remark } = await answerEvent(email, shown, answer);
    notify({ text: `${t("invitation.answered", { address: joinAddresses(to) })} ${remark}`.trim(), isLasting: Boolean(remark) });
  } catch (error) {
    const reason = describeFailure(error);
    notify({ text: error instanceof Unreachable ? t("write.perhaps-sent") : t("write.not-sent", { reason }) });
  }
  sending.delete(event);
  changed();
}

function answerButtons(email, shown) {
  const answers = listAnswers(shown.event, email);
  // An answer is for all dates of its card, so none of them may be out of sight.
  if (!answers.length || shown.event.changes.length > DATES_MAX) return nothing;
  const given = findAnswer(email, shown.position);
  const button = (answer) => html`<button type="button" class="named" aria-pressed=${given === answer}
    @click=${() => sendAnswer(email, shown, answer)}>
    ${given === answer ? icon("check") : nothing}${t(`invitation.do-${answer}`)}
  </button>`;
  return html`<div class="answers" role="group" aria-label=${t("invitation.reply")} aria-busy=${sending.has(shown.event)}>
    ${answers.map(button)}
  </div>`;
}

function describeAttendees({ attendees }) {
  const names = attendees.slice(0, ATTENDEES_MAX).map(({ name, email, answer }) =>
    ANSWERS.includes(answer) ? t(`invitation.has-${answer}`, { name: name || email }) : name || email,
  );
  return [...names, ...(attendees.length > ATTENDEES_MAX ? ["…"] : [])].join("; ");
}

function describeOrganizer({ organizer }) {
  return organizer?.name ? `${organizer.name} <${organizer.email}>` : (organizer?.email ?? "");
}

function row(key, value) {
  return value ? html`<dt>${t(key)}</dt><dd dir="auto">${value}</dd>` : nothing;
}

/** Return a row with an item for each date. */
function dateRow(key, dates, describe) {
  if (!dates.length) return nothing;
  const rest = dates.length > DATES_MAX ? html`<li>${t("invitation.more", { count: dates.length - DATES_MAX })}</li>` : nothing;
  return row(key, html`<ul>${dates.slice(0, DATES_MAX).map((one) => html`<li>${describe(one)}</li>`)}${rest}</ul>`);
}

/** Return which date of its series an event replaces. */
function describeReplaced({ replaces, includesLater }) {
  const date = replaces ? formatRange(replaces, null) : "";
  return date && includesLater ? t("invitation.from-date", { date }) : date;
}

/** Return what becomes of one date: its time, and all else in which it differs from the main event. */
function describeChange(change, main) {
  const { method, start, end, replaces } = change;
  const time = start ? formatRange(start, end) : "";
  const [date, isMoved] = [describeReplaced(change), start && replaces && Number(start.date) !== Number(replaces.date)];
  const whole = change.includesLater ? date : time || date;
  const moved = isMoved ? t("invitation.moved", { date, time }) : whole;
  const readers = [...["summary", "location", "description", "comment"].map((name) => (one) => one[name]), describeOrganizer];
  if (method === "REPLY") readers.push(describeAttendees);
  const news = [...readers.filter((read) => read(change) !== read(main)).map((read) => read(change)), describeRepetition(change)];
  const links = change.links.filter((link) => !main.links.includes(link));
  return html`${method === "CANCEL" ? t("invitation.date-cancelled", { date: date || time }) : moved}
    <span class="about">${withLinks([...news, ...links].filter(Boolean).join(" · "))}</span>`;
}

function describeTime(event) {
  const { start, end } = event;
  const first = findFirstStart(event);
  if (!first || first === start) return first && formatRange(start, end);
  // Whole days keep their number when the clocks change.
  const last = end?.isWholeDay && end.moveTo(end.writtenDay + first.writtenDay - start.writtenDay);
  const later = end && { ...end, date: new Date(Number(end.date) + (first.date - start.date)) };
  return formatRange(first, last || later);
}

function facts(event) {
  const words = describeRepetition(event);
  const text = (value) => value && html`<div class="words" tabindex="0">${withLinks(value)}</div>`;
  const [above, instructions = "", ...below] = event.description.split(GOOGLE_RULE).map((piece) => piece.trim());
  const description = [above, ...below].join("\n").trim();
  // The instructions begin with the link to the video call.
  const allLinks = event.links.length ? event.links : (instructions.match(/https:\/\/\S*[\w/]/) ?? []);
  const links = allLinks.filter((link) => !`${event.location} ${description}`.includes(link));
  return html`<dl>
    ${row("invitation.when", describeTime(event))} ${row("invitation.concerns", describeReplaced(event))}
    ${row("invitation.repeats", words === null ? t("invitation.several") : words)}
    ${dateRow("invitation.added", event.added, (one) => formatRange(one, null))}
    ${dateRow("invitation.excluded", event.excluded, (one) => formatRange(one, null))}
    ${dateRow("invitation.changes", event.changes, (one) => describeChange(one, event))}
    ${row("invitation.where", event.location && withLinks(event.location))}
    ${row("invitation.links", links.length && withLinks(links.join(" ")))}
    ${row("invitation.organizer", describeOrganizer(event))} ${row("invitation.attendees", describeAttendees(event))}
    ${row("invitation.comment", text(event.comment))} ${row("invitation.description", text(description))}
  </dl>
  ${instructions ? html`<details><summary>${t("invitation.instructions")}</summary>${text(instructions)}</details>` : nothing}`;
}

/** Return the lines of a calendar that the page does not understand. */
function unreadLines(lines) {
  if (!lines.length) return nothing;
  const item = (line) => html`<li>${line.length > UNREAD_LENGTH_MAX ? `${line.slice(0, UNREAD_LENGTH_MAX)}…` : line}</li>`;
  return html`<div class="hint unread-lines">
    <p>${t("invitation.unread")}</p>
    <ul dir="ltr">${lines.slice(0, UNREAD_MAX).map(item)}</ul>
    ${lines.length > UNREAD_MAX ? t("invitation.more", { count: lines.length - UNREAD_MAX }) : nothing}
  </div>`;
}

/** Return a remark if the message is not from the person for whom its calendar speaks. */
function senderRemark(email, { method, organizer, attendees }) {
  const speakers = { REQUEST: [organizer], CANCEL: [organizer], REPLY: attendees, COUNTER: attendees }[method] ?? [];
  const sender = findSender(email);
  const address = speakers[0]?.email;
  if (!address || speakers.some((one) => one.email.toLowerCase() === sender)) return nothing;
  const principal = sender && speakers.find((one) => one.sentBy.toLowerCase() === sender)?.email;
  if (!principal) {
    return html`<p class="hint warning">${t("invitation.other-sender", { sender: sender || t("nobody"), address })}</p>`;
  }
  // Anybody can write SENT-BY, so only a colleague is believed.
  const isColleague = principal.toLowerCase().split("@").at(-1) === sender.split("@").at(-1);
  return html`<p class="hint ${isColleague ? "" : "warning"}">${t("invitation.on-behalf", { sender, address: principal })}</p>`;
}

/** Return the latest news about an event in other messages (RFC 5546 2.1.5); undefined if there is none. */
function findLaterNews(email, event, others) {
  if (event.method !== "REQUEST" || !event.uid) return undefined;
  // A stranger who knows the UID must not be able to withdraw the invitation.
  const senders = [findSender(email), event.organizer?.email, event.organizer?.sentBy].map((one) => one?.toLowerCase() || null);
  const compare = (a, b) =>
    a.event.sequence - b.event.sequence ||
    a.event.stamp.localeCompare(b.event.stamp) ||
    a.email.receivedAt.localeCompare(b.email.receivedAt) ||
    Number(a.event.method === "CANCEL") - Number(b.event.method === "CANCEL");
  const isSameDate = (one) => Number(one.replaces?.date) === Number(event.replaces?.date);
  const includesDate = (one) => isSameDate(one) || (one.includesLater && one.replaces?.date < event.replaces?.date);
  // News of one date may stand among those of other dates.
  const listNews = ({ events }) => (event.isOneDate ? events.flatMap((one) => [one, ...one.changes]) : events);
  const later = others
    .filter((other) => senders.includes(findSender(other.email)))
    .flatMap((other) => listNews(other.calendar).map((one) => ({ email: other.email, event: one })))
    .filter(({ event: one }) => one.uid === event.uid && ["REQUEST", "CANCEL"].includes(one.method))
    .filter(({ event: one }) => !event.isOneDate || !one.isOneDate || includesDate(one))
    .filter((news) => compare(news, { email, event }) > 0)
    .map((news) => ({ ...news, isWhole: event.isOneDate || !news.event.isOneDate }))
    .sort(compare);
  return later.findLast((news) => news.isWhole) ?? later.at(-1);
}

function laterRemark({ email, event, isWhole }) {
  const kind = !isWhole ? "date" : event.method === "CANCEL" ? "cancelled" : "changed";
  return html`<p class="hint later">${t(`invitation.later-${kind}`, { date: mediumDate(email.receivedAt) })}</p>`;
}

function saveLink(part) {
  return html`<a class="named" href=${partUrl(part, "text/calendar")} download=${part.name || "event.ics"}>
    ${t("invitation.save")}
  </a>`;
}

function card(email, shown, others) {
  const { event, part } = shown;
  if (!factRows.has(event)) factRows.set(event, new Map());
  const [rows, { lang }] = [factRows.get(event), document.documentElement];
  if (!rows.has(lang)) rows.set(lang, facts(event));
  const later = findLaterNews(email, event, others);
  const isOwnAnswer = event.method === "REPLY" && email.from?.some(makeOwnAddressTest(email));
  const isCancelled = event.method === "CANCEL" || (later?.isWhole && later.event.method === "CANCEL");
  const kind = KINDS[event.method] ?? "event";
  const listUnread = (one) => [...one.unread, ...(describeRepetition(one) === null ? [`RRULE:${one.rule}`] : [])];
  return html`<section class="invitation ${isCancelled ? "cancelled" : ""}">
    ${icon("calendar")}
    <div>
      <h2>${t(event.isOneDate && kind === "cancel" ? "invitation.cancel-part" : `invitation.${kind}`)}</h2>
      <p class="what" dir="auto">${event.summary || t("invitation.unnamed")}</p>
      ${rows.get(lang)} ${unreadLines([event, ...event.changes.slice(0, DATES_MAX)].flatMap(listUnread))}
      ${senderRemark(email, event)} ${later ? laterRemark(later) : nothing}
      <div class="choices">
        ${later?.isWhole ? nothing : answerButtons(email, shown)}
        ${isOwnAnswer || later?.isWhole ? nothing : saveLink(part)}
      </div>
    </div>
  </section>`;
}

/** Return a card for what a calendar has beside the events that are shown. */
function restCard(part, lines, text) {
  return html`<section class="invitation">
    ${icon("calendar")}
    <div>
      <h2>${t("invitation.calendar")}</h2>
      ${text ? html`<p>${text}</p>` : nothing} ${unreadLines(lines)}
      <div class="choices">${saveLink(part)}</div>
    </div>
  </section>`;
}

/** Return the events that get a card each. Too many dates share one, because further cards would not be shown. */
function listShownEvents(event, email) {
  if (!listIdentities().length) return [event];
  if (!shownEvents.has(event)) {
    const separated = separateDates(event, email);
    shownEvents.set(event, separated.length > 1 && separated.length <= EVENTS_MAX ? separated : [event]);
  }
  return shownEvents.get(event);
}

/**
 * Return a card for each event of a message, and for all that is not shown as an event.
 * @param {import("../jmap/types.js").Email} email
 * @param {ReadPart[]} own its calendars
 * @param {ReadPart[]} others those of the other messages of its conversation
 */
export function calendarCards(email, own, others) {
  // Many programs send the same event twice, as a part of the text and as a file.
  const seen = new Set();
  const isNew = (key) => !seen.has(key) && seen.add(key);
  const describe = ({ method, uid, sequence, summary, start }) => [method, uid, sequence, summary, Number(start?.date)];
  const identify = (event) => [event, ...event.changes].map(describe).join();
  let count = 0;
  return own.map(({ part, calendar: { events: all, zones, unread } }) => {
    const events = all.filter((event) => isNew(identify(event))).flatMap((event) => listShownEvents(event, email));
    const shown = events.slice(0, Math.max(0, EVENTS_MAX - count));
    const cards = shown.map((event) => card(email, { event, zones, part, position: count++ }, others));
    const left = events.length - shown.length;
    const text = left ? t("invitation.more", { count: left }) : all.length || unread.length ? "" : t("invitation.unreadable");
    return text || unread.length ? [...cards, restCard(part, unread, text)] : cards;
  });
}
