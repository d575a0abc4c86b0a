// Tells that a form shows something that is not stored.

import { html, ref } from "../templates.js";
import { t } from "../texts/texts.js";

/**
 * Return a remark for the buttons of a form, which is visible while the form has unsaved changes.
 * @param {(form: HTMLFormElement) => boolean} isEdited
 */
export function unsavedRemark(isEdited) {
  // Typing does not draw the page anew, because that would rewrite half-typed numbers and addresses.
  const follow = (/** @type {Element} */ remark) => {
    const form = remark.closest("form");
    if (!form) return;
    const show = () => {
      const text = isEdited(form) ? t("settings.unsaved") : "";
      if (remark.textContent !== text) remark.textContent = text;
    };
    Object.assign(form, { oninput: show, onchange: show });
    show();
  };
  const receive = (/** @type {Element | undefined} */ remark) => remark && queueMicrotask(() => follow(remark));
  return html`<span class="unsaved" aria-live="polite" ${ref(receive)}></span>`;
}
