// What an administrator must know about lists when somebody is removed from them.

import { call } from "./calls.js";
import { t } from "./webmail/texts/texts.js";

/**
 * Return the addresses whose mail nobody gets without an account: lists and teams, and the forwards of people.
 * @param {{kind: string, name: string, traits: string[]}[]} entries the account's list of access
 */
export function findOrphans(entries) {
  const alone = entries.filter((one) => one.traits.includes("only_target"));
  const find = (/** @type {string} */ trait) => alone.filter((one) => one.traits.includes(trait)).map((one) => one.name);
  return { lists: find("list"), teams: alone.filter((one) => one.kind === "team").map((one) => one.name), forwards: find("forward") };
}

/**
 * Return a sentence for each person who was removed from a list, and still gets its mail through a group.
 * @param {{email: string, targets: string[]}} list as it is saved
 * @param {string[]} removed
 */
export async function describeRemaining({ email: list, targets }, removed) {
  if (!removed.length || !targets.some((one) => one.startsWith("$"))) return [];
  /** @type {{groups: {group: string, members: string[]}[]}} */
  const { groups } = await call("groupMembers");
  return removed.flatMap((email) => {
    const found = groups.find(({ group, members }) => targets.includes(group) && members.includes(email));
    return found ? [t("memberships.through-group", { email, list, group: found.group })] : [];
  });
}
