// What an administrator must know about lists when somebody is removed from them.

import { call } from "./calls.js";
import { t } from "./webmail/texts/texts.js";

/** @typedef {{email: string, is_list: boolean, targets: number}} Membership */

/**
 * Return the addresses whose mail nobody gets without an account: lists and teams, and the forwards of people.
 * @param {{lists: Membership[], sole_teams: string[]}} profile
 */
export function findOrphans({ lists, sole_teams: teams }) {
  const find = (/** @type {boolean} */ isList) =>
    lists.filter((one) => one.is_list === isList && one.targets === 1).map((one) => one.email);
  return { lists: find(true), teams, forwards: find(false) };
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
