// Buttons for actions.

import { findAction, isPossible } from "../actions/actions.js";
import { areShortcutsOn } from "../shortcuts.js";
import { html, nothing } from "../templates.js";
import { t } from "../texts/texts.js";
import { icon } from "./icons.js";

/** Tooltips that differ from the words of their buttons. */
const HINTS = { write: "hint.write" };

/**
 * Return a button for an action; nothing while the action is not possible.
 * @param {string} name
 * @param {{isNamed?: boolean, email?: import("../jmap/types.js").Email}} [options] `isNamed`: with its text, not only its
 *   drawing; `email`: the message that it is for
 */
export function actionButton(name, { isNamed = false, email } = {}) {
  const action = findAction(name);
  if (!action || !isPossible(action, email)) return nothing;
  const text = t(`action.${name}`);
  const hint = name in HINTS ? t(HINTS[name]) : text;
  const title = action.keys && areShortcutsOn() ? `${hint} (${action.keys[0]})` : hint;
  const kind = isNamed ? "named" : "quiet";
  const isPressed = action.isOn ? String(action.isOn(email)) : nothing;
  return html`<button type="button" class="${kind} ${name}" title=${title} aria-pressed=${isPressed}
    ?data-repeats=${action.repeats} @click=${() => action.run(email)}>
    ${action.icon ? icon(action.icon) : nothing}<span class=${isNamed ? "" : "spoken"}>${text}</span>
  </button>`;
}

/** Return the items of a menu for those of some actions that are possible. */
export function listActionItems(names, email) {
  const actions = names.map(findAction).filter((action) => isPossible(action, email));
  return actions.map((one) => ({
    text: t(`action.${one.name}`),
    icon: one.icon,
    isOn: one.isOn?.(email),
    act: () => one.run(email),
  }));
}
