// Lets the user write as the team whose mailbox is open, if the server permits that address as a sender.

import { accountOf, call, offers } from "../jmap/connection.js";
import { state } from "../store.js";
import { listedMailbox } from "./conversations.js";
import { listThread } from "./emails.js";
import { hasIdentity, listIdentities, loadIdentities } from "./identities.js";
import { isOfOthers, ownerName } from "./mailboxes.js";

const TRIED_MAX = 10; // addresses of one conversation

/** The addresses for which the server has refused an identity. */
const refused = new Set();

/**
 * Make identities for the owner of the open shared mailbox, and for the addresses of its domain that got the open mail.
 * Only forwards whose members may send need that: the right to send as an account brings its identities with it.
 */
export async function provideTeamSenders() {
  const mailbox = listedMailbox();
  if (!mailbox || !isOfOthers(mailbox) || !offers("submission")) return;
  if (listIdentities().some((one) => one.ownerAccountId === accountOf(mailbox.id))) return;
  const owner = ownerName(mailbox);
  const recipients = listThread(state.route.thread).flatMap((email) => [...(email.to ?? []), ...(email.cc ?? [])]);
  const domain = `@${owner.split("@").at(-1)}`;
  const addresses = [owner, ...recipients.map(({ email }) => email.toLowerCase().replace(/\+[^@]*@/, "@"))];
  const isWanted = (email) => email.endsWith(domain) && !refused.has(email) && !hasIdentity({ email });
  if (!addresses.some(isWanted)) return;
  // Another tab may have made them.
  await loadIdentities();
  const wanted = [...new Set(addresses.filter(isWanted))].slice(0, TRIED_MAX);
  const create = Object.fromEntries(wanted.map((email, at) => [`i${at}`, { email }]));
  const [answer] = await call(["Identity/set", { create }]);
  for (const key of Object.keys(answer.notCreated ?? {})) refused.add(create[key].email);
  if (answer.created) await loadIdentities();
}

/** Return what a new message starts with: in a shared mailbox, its owner as the sender. */
export function presetTeamSender() {
  const mailbox = listedMailbox();
  const identity = mailbox && isOfOthers(mailbox) && listIdentities().find((one) => one.email === ownerName(mailbox));
  return identity ? { identityId: identity.id } : {};
}
