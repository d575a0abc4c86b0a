// The audit trail: who has changed what, in sentences.

import { call } from "./calls.js";
import { field, PAGE, PagedList, select, showFailure, tag } from "./controls.js";
import { doing, sentence, when } from "./page.js";
import { nameFolders, nameIdentifier, nameMailbox, nameRights } from "./profile-cards.js";
import { html } from "./webmail/templates.js";
import { locale, t } from "./webmail/texts/texts.js";
import { formatSize, mediumDate } from "./webmail/times.js";
import { avatar } from "./webmail/views/avatar.js";

/** For each sentence, the actions that it describes: those of the HTTP API, of `sora-admin` and of users. */
const ACTIONS = {
  "audit.created": ["create account", "create profile", "accounts create", "create team", "teams create"],
  "audit.deleted": ["delete account", "accounts delete"],
  "audit.person-left": ["leave account", "accounts leave"],
  "audit.restored": ["restore account", "accounts restore"],
  "audit.aliases": ["add alias"],
  "audit.removed-aliases": ["remove alias"],
  "audit.default-limit": ["clear quota", "quota clear"],
  "audit.no-forward": ["delete forward", "forwards delete"],
  "audit.joined": ["add member", "groups add"],
  "audit.left": ["remove member", "groups remove"],
  "audit.shared": ["grant rights", "grant acl", "acl grant"],
  "audit.unshared": ["revoke rights", "revoke acl", "acl revoke"],
  "audit.may-send": ["grant sending", "send-as grant"],
  "audit.may-not-send": ["revoke sending", "send-as revoke"],
  "audit.sent-as": ["send as"],
  "audit.signed-out": ["kick connections", "connections kick"],
  "audit.factors-reset": ["reset second factors", "second-factor reset"],
  "audit.own-factor": ["add second factor", "remove second factor", "renew recovery codes"],
  "audit.app-password": ["add credential", "credentials add"],
  "audit.revoked": ["revoke credential", "credentials revoke"],
  "audit.filters": ["put script", "delete script", "activate script", "deactivate scripts"],
  "audit.administrator": ["set administrator", "administrators set"],
  "audit.no-administrator": ["remove administrator", "administrators remove"],
  "audit.restored-mail": ["restore messages", "restore mailbox", "messages restore", "mailboxes restore"],
  "audit.expunged": ["expunge", "expire"],
  "audit.moved": ["move"],
  "audit.replaced": ["replace"],
  "audit.deleted-folder": ["delete mailbox", "mailboxes delete"],
  "audit.master": ["sign in"],
  "audit.queue": ["retry queued", "retry failed", "relay retry"],
  "audit.dropped": ["delete queued", "relay delete"],
  "audit.unblocked": ["forgive", "throttle clear"],
};
const KEYS = new Map(Object.entries(ACTIONS).flatMap(([key, actions]) => actions.map((action) => [action, key])));
/** The actions whose parameters say what was changed. */
const WITH_CHANGES =
  /^((create|update) (account|profile|team)|set (password|(storage )?quota|forward)|accounts (create|update)|quota set|forwards set)$/;

/** The statuses of commands that have neither succeeded nor failed, each with its text. */
const OPEN_OUTCOMES = { 102: "audit.unfinished", 207: "audit.incomplete" };

/** The values of `daily_mail`, each with its text. */
const KINDS = { false: "audit.kind-administration", true: "audit.kind-mail", "": "audit.kind-all" };

const form = { daily_mail: "false", who: "", email: "", action: "" };
let filters = {};

const list = new PagedList(async (_, before_event) => {
  if (!before_event) filters = Object.fromEntries(Object.entries(form).map(([name, value]) => [name, value.trim()]));
  const answer = await call("audit", { ...filters, before_event, limit: PAGE });
  return [answer.events, answer.next_event];
});

/** Undo the escapes of paths and parameters. Older events may have a percent sign of their own. */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Return the parts of the path in an event's detail, and its parameters: `PATCH /api/v1/…: status=suspended password`. */
function readDetail(detail) {
  const [, path, words = ""] = /^[A-Z]+ \/api\/v1\/(\S*?)(?:: (.*))?$/s.exec(detail) ?? [detail, "", detail];
  const pairs = words
    .split(" ")
    .filter(Boolean)
    .map((word) => /^([^=]*)=?(.*)$/s.exec(word).slice(1));
  return { path: path.split("/").map(decode), words, given: Object.fromEntries(pairs) };
}

const readList = (text = "") => text.split(",").filter(Boolean).map(decode).join(", ");

/** Return a sentence for each person and level among entries such as `bob@example.org:INBOX:lrs`. */
function describeShares(text = "", makeValues) {
  const entries = text.split(",").map((entry) => entry.split(":").map(decode));
  const others = entries.find((entry) => entry.length === 1 && entry[0])?.[0] ?? "";
  const groups = [
    ...Map.groupBy(
      entries.filter((entry) => entry.length === 3),
      ([party, , rights]) => `${party} ${rights}`,
    ).values(),
  ];
  return groups.map((group, at) => {
    const [party, , rights] = group[0];
    const folder = nameFolders(group.map((entry) => entry[1])) + (others && at === groups.length - 1 ? ` (${others})` : "");
    return [rights ? "audit.shared" : "audit.unshared", { ...makeValues(party), folder, rights: nameRights(rights) }];
  });
}

/** Return the changes that parameters stand for, as pairs of a text's key and its values. */
function listChanges(given, email) {
  const has = (...names) => names.some((name) => name in given);
  const listing = (key, ...names) => has(...names) && [key, { list: readList(names.map((name) => given[name] ?? "").join()) }];
  const storage = (given.storage ?? given.storage_quota ?? given.quota)?.replace(/^none$/, "");
  return [
    has("password", "password_hash", "no_password") && ["audit.password"],
    has("status") && [given.status === "suspended" ? "audit.suspended" : "audit.activated"],
    has("name") && ["audit.name"],
    listing("audit.aliases", "aliases", "added"),
    has("primary", "make_primary") && ["audit.primary", { email: decode(given.primary ?? email) }],
    listing("audit.removed-aliases", "removed_aliases", "removed"),
    storage !== undefined &&
      (storage ? ["audit.limit", { limit: /^\d+$/.test(storage) ? formatSize(Number(storage)) : storage }] : ["audit.no-limit"]),
    has("default_storage") && ["audit.default-limit"],
    given.targets ? listing("audit.forward", "targets") : has("targets") && ["audit.no-forward"],
    has("vacation_enabled", "vacation_text") && [
      { true: "audit.away", false: "audit.back" }[given.vacation_enabled] ?? "audit.reply",
    ],
    listing("audit.joined", "joined_lists", "joined_groups"),
    listing("audit.left", "left_lists", "left_groups"),
    has("successor") &&
      has("left_lists") && ["audit.joined", { email: decode(given.successor), list: readList(given.left_lists) }],
    ...["members", "added_members"].map((name) => has(name) && ["audit.joined", { email: readList(given[name]), list: email }]),
    has("removed_members") && ["audit.left", { email: readList(given.removed_members), list: email }],
    has("added_senders") && ["audit.may-send", { other: readList(given.added_senders) }],
    has("removed_senders") && ["audit.may-not-send", { other: readList(given.removed_senders) }],
    ...describeShares(given.shares, (party) => ({ other: nameIdentifier(party) })),
    ...describeShares(given.received_shares, (party) => ({ email: party, other: email })),
  ].filter(Boolean);
}

/** Return what an event says, as pairs of a text's key and its values. */
function listSentences({ action, email, mailbox, detail, messages, status }) {
  const { path, words, given } = readDetail(detail);
  if (action === "set own forward") return [detail ? ["audit.forward", { list: detail }] : ["audit.no-forward"]];
  if (action === "set factor requirement" && "required" in given) {
    const domain = path[1] ?? given.domain;
    return [[given.required === "true" ? "audit.factor-required" : "audit.factor-optional", { domain }]];
  }
  // Older records of this command have no status, and lack `off`.
  if (action === "second-factor require" && status)
    return [[given.off ? "audit.factor-optional" : "audit.factor-required", { domain: given.domain }]];
  // The usual sentence would be wrong for a dry run, and for rights that are denied.
  const key = given.dry_run || given.negative ? undefined : KEYS.get(action);
  if (key === "audit.deleted" && given.purge && email) return [["audit.purged"]];
  // Every new account gets these.
  if (key === "audit.created") for (const name of ["name", "password", "password_hash"]) delete given[name];
  const changes = email && WITH_CHANGES.test(action) ? listChanges(given, email) : [];
  const values = {
    count: messages,
    // The values of commands keep their spaces.
    folder: nameMailbox(mailbox || (/(?:^| )mailbox=(.*?)(?= \w+=|$)/.exec(words)?.[1] ?? "")),
    target: nameMailbox(detail.replace(/^into /, "")),
    other: nameIdentifier(/^(acl|senders)$/.test(path.at(-2)) && path.length > 3 ? path.at(-1) : decode(given.identifier ?? "")),
    rights: nameRights(given.rights ?? ""),
    recipients: readList(given.to),
    list: given.group ?? given.alias ?? (path[0] === "groups" ? path[1] : path.at(-1)),
    domains: readList(given.domains) || (words && words !== "everything" && path[0] ? words : t("administrators.everything")),
  };
  if (key && (email || /queue|dropped|unblocked/.test(key))) return [[key, values], ...changes];
  if (changes.length) return changes;
  const parameters = words.split(" ").map(decode).join(" ");
  if (email && WITH_CHANGES.test(action)) return [["audit.changed", { parameters }]];
  const subject = email || path.slice(1).join(" ");
  return [[subject ? "audit.other-about" : "audit.other", { action, email: subject, parameters }]];
}

/** A call that gives a person the folders of others is also recorded for each owner. Keep only the call itself. */
function dropRepeatedShares(events) {
  const identify = ({ at, who, detail }) => `${at} ${who} ${detail.split(": ")[0]}`;
  const givesFolders = (event) => "received_shares" in readDetail(event.detail).given;
  const calls = new Map(events.filter(givesFolders).map((one) => [identify(one), one]));
  return events.filter((one) => (calls.get(identify(one)) ?? one) === one);
}

function eventRow(event) {
  const { at, email, protocol, peer, status } = event;
  const who = event.who === "(configured)" ? t("audit.configured-key") : event.who || t("audit.server");
  const line = ([key, values]) =>
    html`<p>${sentence(key, { who, email, ...values })}${when(values?.parameters, () => ` (${values.parameters})`)}</p>`;
  const outcome = status >= 400 ? (status >= 500 ? "audit.failed" : "audit.refused") : OPEN_OUTCOMES[status];
  const door = { admin: "sora-admin", http: "" }[protocol] ?? protocol.toLocaleUpperCase(locale);
  return html`<li class=${status >= 400 ? "refused" : ""}>${avatar({ email: who })}
    <div class="what">${when(outcome, () => tag(t(outcome), "deleted"))}${listSentences(event).map(line)}
      <span class="about"><time datetime=${at}>${mediumDate(at)}</time>${[door, peer].filter(Boolean).map((one) => ` · ${one}`)}</span></div></li>`;
}

export const auditSection = {
  name: "audit",
  icon: "clock",
  open: () => list.load(),

  view() {
    const kinds = Object.entries(KINDS).map(([value, key]) => [value, t(key)]);
    return html`<div class="head"><h1>${t("section.audit")}</h1></div>
      <form class="card filters" role="search" @submit=${doing(() => list.load())}>
        <div class="grow" @change=${() => list.load().catch(showFailure)}>
          ${select(t("audit.kind"), form, "daily_mail", kinds, "audit-kind")}
        </div>
        ${field(t("audit.who"), form, "who")}${field(t("account"), form, "email", { id: "audit-account" })}
        ${field(t("audit.action"), form, "action", { hint: "delete" })}
        <button class="primary">${t("search")}</button>
      </form>
      <div class="card rows"><ul id="audit"
        class="items events">${dropRepeatedShares(list.rows).map(eventRow)}</ul>${list.footer(t("nothing-found"))}</div>`;
  },
};
