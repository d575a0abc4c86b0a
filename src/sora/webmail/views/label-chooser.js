// Asks which labels some conversations get or lose. It is loaded when it is first needed.

import { describeFailure } from "../mail/changes.js";
import { LABEL_NAME_MAX, listLabels, provideLabel } from "../mail/labels.js";
import { changed } from "../store.js";
import { html, live, nothing, repeat } from "../templates.js";
import { t } from "../texts/texts.js";
import { closeDialog, dialog, openDialog } from "./dialog.js";
import { labelChip } from "./labels.js";

/**
 * Return for each keyword that the user has changed whether it is to be set.
 * @param {import("../jmap/types.js").Email[][]} conversations those that are known
 * @param {boolean} isComplete whether these are all
 * @returns {Promise<Map<string, boolean>>}
 */
export function chooseLabels(conversations, isComplete) {
  return new Promise((resolve) => {
    const changes = new Map();
    let [typed, failure] = ["", ""];
    const finish = (result) => {
      closeDialog();
      resolve(result);
    };
    const submit = async (event) => {
      event.preventDefault();
      try {
        if (typed.trim()) changes.set((await provideLabel(typed.trim())).keyword, true);
        finish(changes);
      } catch (error) {
        failure = describeFailure(error);
        changed();
      }
    };
    const line = (label) => {
      const count = conversations.filter((emails) => emails.some((one) => one.keywords[label.keyword] === true)).length;
      const isMixed = !changes.has(label.keyword) && (!isComplete || (count > 0 && count < conversations.length));
      const choose = (event) => {
        changes.set(label.keyword, event.target.checked);
        changed();
      };
      return html`<label class="choice">
        <input type="checkbox" .checked=${live(changes.get(label.keyword) ?? (count > 0 && !isMixed))}
          .indeterminate=${live(isMixed)} @change=${choose}>${labelChip(label)}
      </label>`;
    };
    const content = () => html`<form class="lines label-chooser" @submit=${submit}>
      <div>${repeat(listLabels(conversations.flat()), (label) => label.keyword, line)}</div>
      <label>${t("labels.add")}
        <input name="name" dir="auto" autocomplete="off" autofocus maxlength=${LABEL_NAME_MAX}
          @input=${(event) => (typed = event.target.value)}>
      </label>
      ${failure ? html`<p class="complaint" role="alert">${failure}</p>` : nothing}
      <div class="buttons">
        <button type="button" class="named" @click=${() => finish(new Map())}>${t("cancel")}</button>
        <button class="primary">${t("labels.apply")}</button>
      </div>
    </form>`;
    openDialog(() => dialog(t("labels.title"), content(), () => finish(new Map())));
  });
}
