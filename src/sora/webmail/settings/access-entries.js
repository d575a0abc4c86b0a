// The words for the entries of an account's list of access. The admin page uses them too.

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

/**
 * @typedef {object} AccessEntry
 * @property {string} kind
 * @property {"in" | "reach" | "out"} direction
 * @property {string} id
 * @property {string} name
 * @property {string[]} addresses
 * @property {string[]} traits
 * @property {{name: string}[]} folders
 * @property {boolean} isOn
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

/** @param {AccessEntry} entry */
function nameEntry({ kind, name }) {
  if (kind === "session") return describeClient(name);
  if (kind === "connection") return "";
  return kind === "share" && name === "anyone" ? t("entry.anyone") : name;
}

/** Return what an entry is, and a line with its details. @param {AccessEntry} entry */
export function describeEntry(entry) {
  /** @type {(key: string, moment: string | null) => string} */
  const date = (key, moment) => (moment ? t(key, { date: mediumDate(moment) }) : "");
  const details = [
    entry.isOn ? "" : t("entry.off"),
    entry.traits.filter((one) => TRAITS.includes(one)).map((one) => t(`trait.${one}`)).join(", "),
    entry.traits.filter((one) => PROTOCOLS.includes(one)).join(", ").toUpperCase(),
    listSome(entry.addresses.map((one) => (one === "*" ? t("entry.everything") : one))),
    listSome(entry.folders.map((one) => one.name)),
    date("entry.made", entry.createdAt),
    date("entry.used", entry.lastUsedAt),
    date("entry.starts", entry.startsAt),
    date("entry.expires", entry.expiresAt),
  ];
  const title = [t(`entry.${entry.kind}`), nameEntry(entry)].filter(Boolean).join(": ");
  return { title, details: details.filter(Boolean).join(" · ") };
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
