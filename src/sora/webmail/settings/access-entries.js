// The words for the entries of an account's list of access. The admin page uses them too.

import { html, nothing } from "../templates.js";
import { t } from "../texts/texts.js";
import { mediumDate } from "../times.js";
import { describeClient } from "./clients.js";

const FOLDERS_MAX = 5;
/** The traits that have a text. Protocols are shown as they are, and the others not at all. */
const TRAITS = [
  ...["totp", "passkey", "recovery", "reply_to", "bcc"],
  ...["sends", "answers", "rejects", "files_into_other_account", "included"],
];
const PROTOCOLS = ["imap", "pop3", "managesieve", "http", "smtp", "jmap"];
/** Where an entry ends that has no button, by its kind. An administrator ends the others. @type {Record<string, string>} */
const ENDED_ELSEWHERE = {
  share: "membership",
  script: "including",
  signature: "settings",
  waiting_mail: "stopping",
  folders: "sharer",
};

/**
 * @typedef {object} AccessEntry
 * @property {string} kind
 * @property {"in" | "reach" | "out"} direction
 * @property {string} id
 * @property {string} name
 * @property {string[]} addresses
 * @property {string[]} traits
 * @property {{name: string, rights: string, level: string | null, origin: string | null}[]} folders
 * @property {boolean} isOn
 * @property {boolean} mayEnd
 * @property {string | null} createdAt
 * @property {string | null} lastUsedAt
 * @property {string | null} startsAt
 * @property {string | null} expiresAt
 */

/** Return some names, and how many more there are. @param {string[]} names */
export function listSome(names) {
  const shown = names.slice(0, FOLDERS_MAX).join(", ");
  return names.length > FOLDERS_MAX ? t("entry.more", { names: shown, count: names.length - FOLDERS_MAX }) : shown;
}

/** Return the full name of a folder, in the user's language if every account gets it. @param {string} name */
export function nameMailbox(name) {
  return name.replace(/^(INBOX|Archive|Drafts|Junk|Sent|Trash)(?=\/|$)/, (top) => t(`mailbox.${top.toLowerCase()}`));
}

/** Return the sentence about restored mailboxes that have lost their shares; empty without any. @param {string[]} names */
export function describeLostShares(names) {
  return names.length ? t("level.unshared", { folders: listSome([...new Set(names)].map(nameMailbox)) }) : "";
}

/** Return the name of rights, which are letters (RFC 4314) or a word of `sora-admin acl`. @param {string} rights */
export function nameRights(rights) {
  const levels = { read: /^(read|lrs?)$/, edit: /^(edit|write|lrswipkxte)$/, manage: /^(all|lrswipkxtea)$/ };
  const [level] = Object.entries(levels).find(([, pattern]) => pattern.test(rights)) ?? [];
  return level ? t(`level.${level}`) : t("level.letters", { rights });
}

/** Return the folders of an entry, by what they allow. @param {AccessEntry} entry @param {typeof listSome} list */
function describeFolders({ folders }, list) {
  /** @type {(folder: AccessEntry["folders"][number]) => string} */
  const nameFolder = ({ name, origin }) =>
    origin ? t("level.copied", { folder: nameMailbox(name), origin: nameMailbox(origin) }) : nameMailbox(name);
  const levels = folders.map(({ rights }) => rights && nameRights(rights));
  return [...new Set(levels)].map((level) => {
    const names = folders.filter((_, at) => levels[at] === level).map(nameFolder);
    return [level, list(names)].filter(Boolean).join(": ");
  });
}

/** @param {AccessEntry} entry */
function nameEntry({ kind, name }) {
  if (kind === "session") return describeClient(name);
  if (kind === "connection") return "";
  return kind === "share" && name === "anyone" ? t("entry.anyone") : name;
}

/** Return what an entry is, and a line with its details. @param {AccessEntry} entry */
export function describeEntry(entry, list = listSome) {
  /** @type {(key: string, moment: string | null) => string} */
  const date = (key, moment) => (moment ? t(key, { date: mediumDate(moment) }) : "");
  const details = [
    entry.isOn ? "" : t("entry.off"),
    entry.traits.filter((one) => TRAITS.includes(one)).map((one) => t(`trait.${one}`)).join(", "),
    entry.traits.filter((one) => PROTOCOLS.includes(one)).join(", ").toUpperCase(),
    list(entry.addresses.map((one) => (one === "*" ? t("entry.everything") : one))),
    ...describeFolders(entry, list),
    date("entry.made", entry.createdAt),
    date("entry.used", entry.lastUsedAt),
    date("entry.starts", entry.startsAt),
    date("entry.expires", entry.expiresAt),
  ];
  const title = [t(`entry.${entry.kind}`), nameEntry(entry)].filter(Boolean).join(": ");
  return { title, details: details.filter(Boolean).join(" · ") };
}

/** Return the details of an entry, with a way to open long lists, and with where it ends. @param {AccessEntry} entry */
export function drawDetails(entry, endsElsewhere = "") {
  const [{ details }, { details: all }] = [describeEntry(entry), describeEntry(entry, (names) => names.join(", "))];
  const place = entry.mayEnd || !entry.isOn ? "" : (ENDED_ELSEWHERE[entry.kind] ?? endsElsewhere);
  const line = [details, place && t(`entry.by-${place}`)].filter(Boolean).join(" · ");
  const rest = all === details ? nothing : html`<details><summary>${t("entry.show-all")}</summary>${all}</details>`;
  return line && html`${line}${rest}`;
}

/**
 * Return the headings of the list, each with its entries. Headings without entries are left out.
 * @template {AccessEntry} T
 * @param {T[]} entries
 * @returns {[string, T[]][]}
 */
export function groupByDirection(entries) {
  /** @type {[string, T[]][]} */
  const groups = ["in", "reach", "out"].map((way) => [t(`entry.${way}`), entries.filter((one) => one.direction === way)]);
  return groups.filter(([, members]) => members.length > 0);
}
