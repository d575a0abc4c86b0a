// Everything a user can do by a button or a key: one row for each action, in the files that are joined here.
//
// A row says what the action is called, when it is possible, and what it does. Buttons (views/action-button.js), keys
// (actions/keys.js) and the list of keys (views/help.js) follow from it.

import { openDialog } from "../views/dialog.js";
import { help } from "../views/help.js";
import { GOING } from "./going.js";
import { MARKING } from "./marking.js";
import { MOVING } from "./moving.js";
import { WRITING } from "./writing.js";

/**
 * @typedef {object} Action
 * @property {string} name its text is `action.NAME` in the files of texts
 * @property {string} [icon] the name of a drawing in views/icons.js
 * @property {string[]} [keys] such as "e", "#" or "g i", one key after the other
 * @property {boolean} [repeats] whether it runs again while its key is held down, and at each click of a double click
 * @property {boolean} [opensField] whether the user goes on to type; `run` then calls `holdKeysFor` before it waits
 * @property {(email?: import("../jmap/types.js").Email) => boolean} [when] whether it is possible now; always, if left out
 * @property {(email?: import("../jmap/types.js").Email) => boolean} [isOn] for a button that stays pressed: whether it is
 * @property {(email?: import("../jmap/types.js").Email) => unknown} run `email` is that of the row or message at whose button
 *   the user has clicked; without one, the action is for the chosen conversations
 */

/** @type {Action[]} */
export const ACTIONS = [
  ...WRITING,
  ...GOING,
  ...MARKING,
  ...MOVING,
  { name: "help", icon: "help", keys: ["?"], run: () => openDialog(() => help(ACTIONS)) },
];

/** Return an action by its name. */
export function findAction(name) {
  return ACTIONS.find((action) => action.name === name);
}

/**
 * Whether an action is possible now.
 * @param {Action} action
 * @param {import("../jmap/types.js").Email} [email]
 */
export function isPossible(action, email) {
  return !action.when || action.when(email);
}
