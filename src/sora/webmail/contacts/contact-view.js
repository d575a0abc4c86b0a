// Shows a contact, and the parts that the page has in common with it.

import { html, nothing } from "../templates.js";
import { address } from "../routes.js";
import { locale, t } from "../texts/texts.js";
import { avatar } from "../views/avatar.js";
import { icon } from "../views/icons.js";
import { listGroupsOf } from "./address-book.js";
import { isGroup, listAddresses, listEntries, listKept, parseDate, readLabel, readPhoto, readPlainTitle } from "./cards.js";
import { readTitle, readUse, writePostalAddress } from "./cards.js";

const KEPT_LENGTH_MAX = 200; // characters that are shown of a property without a place of its own

/** Return the address of a card's page. */
export function cardAddress(card) {
  return address({ page: "contacts", query: card.id });
}

/** Return a link that begins a message to some recipients. */
export function writeMailLink(recipients) {
  const written = recipients.map(({ name, email }) => (name ? `"${name.replace(/["<>\r\n]/g, "")}" <${email}>` : email));
  return `mailto:${encodeURIComponent(written.join(", "))}`;
}

/** Return the photo of a card, or else its initials. */
export function cardPicture(card) {
  if (isGroup(card)) return html`<span class="group-picture">${icon("people")}</span>`;
  const photo = readPhoto(card);
  if (photo) return html`<img class="photo" src=${photo} alt="">`;
  return avatar({ name: readPlainTitle(card), email: listAddresses(card)[0] });
}

/** Return the picture, the name and a second line of a card, for a list. */
export function cardSummary(card, second = listAddresses(card)[0] ?? listEntries(card, "phones")[0]?.number) {
  const title = readTitle(card) || t("nobody");
  return html`${cardPicture(card)}
    <span class="summary">
      <bdi>${title}</bdi>${second && second !== title ? html`<span class="about">${second}</span>` : nothing}
    </span>`;
}

function writeLongDate(date) {
  if (!date?.month || !date.day) return date?.year ? String(date.year) : "";
  const options = { year: date.year ? "numeric" : undefined, month: "long", day: "numeric", timeZone: "UTC" };
  return new Date(Date.UTC(date.year || 2000, date.month - 1, date.day)).toLocaleDateString(locale, options);
}

function webLink({ uri }) {
  const href = /^www\./i.test(uri) ? `https://${uri}` : uri;
  return /^https?:\/\//i.test(href) ? html`<a href=${href} target="_blank" rel="noopener noreferrer">${uri}</a>` : uri;
}

function facts(name, values) {
  const shown = values.filter(Boolean);
  return shown.length ? html`<div><dt>${t(`contacts.${name}`)}</dt>${shown.map((one) => html`<dd>${one}</dd>`)}</div>` : nothing;
}

/** Return what a file had for a contact and the address book has no field for, under the name that the file gave it. */
function keptFact([name, parameters, , value]) {
  const text = String(value);
  const label = String(parameters?.["x-label"] ?? String(name).replace(/^x-/i, "").toUpperCase());
  const shown = writeLongDate(parseDate(text)) || (text.length > KEPT_LENGTH_MAX ? `${text.slice(0, KEPT_LENGTH_MAX)}…` : text);
  return html`<bdi>${shown}</bdi><span class="about">${label}</span>`;
}

/** Return all that a card says, below its heading. */
export function contactFacts(card, itsGroups = listGroupsOf(card)) {
  const dates = (kind) =>
    listEntries(card, "anniversaries")
      .filter((one) => one.kind === kind)
      .map(({ date }) => writeLongDate(date.utc ? parseDate(date.utc) : date));
  const furtherWork = [
    ...listEntries(card, "titles").slice(1),
    ...listEntries(card, "organizations").flatMap((one, at) => (at ? [one, ...(one.units ?? [])] : (one.units ?? []).slice(1))),
  ];
  const entries = (property, show) => {
    const describe = (entry) => readLabel(entry) || (readUse(entry) ? t(`contacts.use-${readUse(entry)}`) : "");
    const row = (entry) => html`<bdi>${show(entry)}</bdi><span class="about">${describe(entry)}</span>`;
    return facts(property, listEntries(card, property).map(row));
  };
  const mailLink = ({ address: email }) => html`<a href=${writeMailLink([{ name: readTitle(card), email }])}>${email}</a>`;
  const phoneLink = ({ number }) => html`<a dir="ltr" href=${`tel:${number.replace(/[^\d+*,;]/g, "")}`}>${number}</a>`;
  const groups = itsGroups.map((group) => html`<a href=${cardAddress(group)}><bdi>${readTitle(group)}</bdi></a>`);
  return html`<dl class="contact-facts">
    ${entries("emails", mailLink)} ${entries("phones", phoneLink)} ${entries("addresses", writePostalAddress)}
    ${entries("links", webLink)} ${facts("nickname", listEntries(card, "nicknames").map((one) => one.name))}
    ${facts("birthday", dates("birth"))} ${facts("anniversary", dates("wedding"))}
    ${facts("note", listEntries(card, "notes").map((one) => html`<bdi>${one.note}</bdi>`))} ${facts("groups", groups)}
    ${facts("further", [...furtherWork.map((one) => one.name), ...listKept(card).map(keptFact)])}
  </dl>`;
}

/** Return the job and the company of a contact, as one line. */
export function describeWork(card) {
  const [company] = listEntries(card, "organizations");
  const parts = [listEntries(card, "titles")[0]?.name, company?.units?.[0]?.name, company?.name];
  return parts.filter((one) => one && one !== readTitle(card)).join(" · ");
}
