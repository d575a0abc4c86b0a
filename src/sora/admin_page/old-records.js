// Reads the operation of an audit record from before release 1.3, which has only `action` and `detail`.

/**
 * The operations of commands. Those releases are fixed, so this never grows.
 * @type {Record<string, string>}
 */
const COMMANDS = {
  "accounts create": "create_account",
  "accounts update": "update_account",
  "accounts delete": "delete_account",
  "accounts leave": "leave_account",
  "accounts restore": "restore_account",
  "teams create": "create_team",
  "quota set": "set_quota",
  "quota clear": "clear_quota",
  "forwards set": "set_forward",
  "forwards delete": "delete_forward",
  "groups add": "add_member",
  "groups remove": "remove_member",
  "acl grant": "grant_rights",
  "acl revoke": "revoke_rights",
  "send-as grant": "grant_sending",
  "send-as revoke": "revoke_sending",
  "connections kick": "kick_connections",
  "second-factor reset": "reset_second_factors",
  "credentials add": "add_credential",
  "credentials revoke": "revoke_credential",
  "administrators set": "set_administrator",
  "administrators remove": "remove_administrator",
  "messages restore": "restore_messages",
  "mailboxes restore": "restore_mailbox",
  "mailboxes delete": "delete_mailbox",
  "relay retry": "retry_queued",
  "relay delete": "delete_queued",
  "throttle clear": "forgive",
};

/** @type {Record<string, string>} */
const OPTIONS = { added: "aliases", removed: "removed_aliases", quota: "storage" };

/**
 * The parameter that follows each part of a path.
 * @type {Record<string, string>}
 */
const PATH_PARTS = { accounts: "email", aliases: "alias", acl: "identifier", senders: "identifier", groups: "group", domains: "domain" };

/**
 * Undo the escapes of paths and parameters. A text may have a percent sign of its own.
 * @param {string} text
 */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * @param {string} name
 * @param {string} text
 */
function parseValue(name, text) {
  if (/^(true|false)$/i.test(text)) return text.toLowerCase() === "true";
  if (!text || text === "none") return null;
  return text.split(",").map((entry) => {
    const [party, mailbox, rights] = entry.split(":").map(decode);
    return name.endsWith("shares") && mailbox ? { identifier: party, owner: party, mailbox, rights } : decode(entry);
  });
}

/**
 * Return the operation for a detail such as `PATCH /api/v1/accounts/ann@example.org: status=suspended password`.
 * @param {{action: string, detail: string, status: ?number}} event
 */
export function parseOldRecord({ action, detail, status }) {
  if (action === "move") return { name: action, values: { into: detail.replace(/^into /, "") } };
  if (action === "set own forward") return { name: "set_forward", values: { targets: detail } };
  const [, path = "", words = ""] = /^[A-Z]+ \/api\/v1\/(\S*?)(?:: (.*))?$/s.exec(detail) ?? [detail, "", detail];
  /** @type {Record<string, unknown>} */
  const values = {};
  for (const [, part = "", text = ""] of path.matchAll(/([^/]+)\/([^/]+)/g)) values[PATH_PARTS[part] ?? part] = decode(text);
  for (const [, name = "", text = ""] of words.matchAll(/([^ =]+)=?(\S*)/g)) values[OPTIONS[name] ?? name] = parseValue(name, text);
  // The values of commands keep their spaces.
  if (values.mailbox) values.mailbox = /(?:^| )mailbox=(.*?)(?= \w+=|$)/.exec(words)?.[1];
  if (action === "set administrator" && path && words !== "everything") values.domains = words;
  // Without a status, the record of this command is so old that it lacks `off`.
  if (action === "second-factor require" && status) return { name: "set_factor_requirement", values: { ...values, required: !values.off } };
  return { name: COMMANDS[action] ?? action.replaceAll(" ", "_"), values };
}
