// Describes the rarer actions of the audit log by a verb and a topic, such as "removed: API key".
//
// The names are those of operations and of commands, with underscores between their words. The first pattern that fits counts.

import { t } from "./webmail/texts/texts.js";

/** @type {[RegExp, string][]} */
const VERBS = [
  [/^(get|list)_|^check_(script|account_update)$|^parse_|_(test|show|explain|check)$|^test_/, "audit.examined"],
  [/^(set|update)_/, "audit.adjusted"],
  [/(^|_)(delete|remove|revoke|release|retire|dissolve|end|unhold|purge|clear)(_|$)/, "audit.took-away"],
  [/(^|_)(create|add|prepare)(_|$)/, "audit.added"],
];
/** Work that changes no setting. */
const TASKS = new Set(["topic.backup", "topic.restore", "topic.import", "topic.export", "topic.upkeep"]);

/** @type {[RegExp, string][]} */
const TOPICS = [
  [/master/, "entry.master"],
  [/api_key/, "topic.api-key"],
  [/webhook/, "topic.webhook"],
  [/certificate|^tls_/, "topic.certificate"],
  [/^dkim_/, "topic.dkim"],
  [/^directory_/, "entry.directory_link"],
  [/provider|account_links|main_password/, "entry.provider_link"],
  [/^backup$/, "topic.backup"],
  [/^restore$/, "topic.restore"],
  [/import|^pull$|^migrate_dovecot$|_account_table$/, "topic.import"],
  [/^export_/, "topic.export"],
  [/upload|cache|^(repair_storage|describe_bodies|queue_attachments|check|describe|extract|doctor)$/, "topic.upkeep"],
  [/cluster|affinity|backend|^(cells|config|migrate)_|^(quickstart|confirm_clock|web_server|dns)$/, "topic.servers"],
  [/quota/, "limit"],
  [/forward_ban|_outside$/, "ban.title"],
  [/forward/, "entry.forward"],
  [/blocked_senders|^senders_/, "block.title"],
  [/organisation|default_owner/, "topic.customer"],
  [/domain/, "domain"],
  [/hold$/, "topic.hold"],
  [/team/, "kind.team"],
  [/group/, "kind.group"],
  [/factor/, "factor.title"],
  [/script|^sieve_/, "entry.script"],
  [/access|rights|acl|^send_as/, "topic.access"],
  [/mailbox|^shared_/, "topic.folder"],
  [/removal/, "removal.list"],
  [/queued|^relay_/, "queue.title"],
  [/messages|^(deliver|undo_run)$/, "messages"],
  [/identity/, "topic.identity"],
  [/push/, "entry.push"],
  [/administrator/, "section.administrators"],
  [/^connections_|^throttle_/, "entry.connection"],
  [/password|^credentials_/, "entry.password"],
  [/address/, "address"],
  [/account|profile/, "account"],
];

/**
 * Return the key of the sentence for an action, and its topic in words; undefined for an action that the page does not know.
 * @param {string} action
 */
export function findTopic(action) {
  const name = action.replace(/[ -]/g, "_");
  const [, topic] = TOPICS.find(([pattern]) => pattern.test(name)) ?? [];
  if (!topic) return undefined;
  const [, verb = "audit.adjusted"] = VERBS.find(([pattern]) => pattern.test(name)) ?? [];
  return { key: TASKS.has(topic) ? "audit.started" : verb, topic: t(topic) };
}
