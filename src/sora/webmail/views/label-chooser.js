// Asks which labels some conversations get or lose. It is loaded when it is first needed.

import { describeFailure } from "../mail/changes.js";
import { LABEL_NAME_MAX, listLabels, provideLabel } from "../mail/labels.js";
import { changed } from "../store.js";
import { html, live, nothing, repeat } from "../templates.js";
import { t } from "../texts/texts.js";
import { closeDialog, dialog, openDialog } from "./dialog.js";
import { actOnce } from "./gestures.js";
import { icon } from "./icons.js";
import { labelChip } from "./labels.js";

/** Return the labels whose names have all words of a text: first that with just this name, then those that begin so. */
function filterLabels(labels, text) {
  const wanted = text.trim().toLowerCase();
  const rank = ({ name }) => Number(name.toLowerCase() === wanted) + Number(name.toLowerCase().startsWith(wanted));
  const hasWords = ({ name }) => wanted.split(/\s+/).every((word) => name.toLowerCase().includes(word));
  return labels.filter(hasWords).sort((a, b) => rank(b) - rank(a));
}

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
    /** Whether Enter takes the first label that is found. It does not after the user has used a box. */
    let isSearching = false;
    const findLabels = () => filterLabels(listLabels(conversations.flat()), typed);
    const finish = (result) => {
      closeDialog();
      resolve(result);
    };
    const create = async () => {
      try {
        finish(changes.set((await provideLabel(typed.trim())).keyword, true));
      } catch (error) {
        failure = describeFailure(error);
        changed();
      }
    };
    const submit = async () => {
      const [first] = findLabels();
      if (!isSearching) finish(changes);
      else if (first) finish(changes.set(first.keyword, true));
      else await create();
    };
    const search = (event) => {
      typed = event.target.value;
      isSearching = Boolean(typed.trim());
      changed();
    };
    const line = (label, isFirst) => {
      const count = conversations.filter((emails) => emails.some((one) => one.keywords[label.keyword] === true)).length;
      const isMixed = !changes.has(label.keyword) && (!isComplete || (count > 0 && count < conversations.length));
      const choose = (event) => {
        changes.set(label.keyword, event.target.checked);
        isSearching = false;
        changed();
      };
      return html`<label class="choice ${isFirst && isSearching ? "first" : ""}">
        <input type="checkbox" .checked=${live(changes.get(label.keyword) ?? (count > 0 && !isMixed))}
          .indeterminate=${live(isMixed)} @change=${choose}>${labelChip(label)}
      </label>`;
    };
    const content = (found) => html`<form class="lines label-chooser" @submit=${actOnce(submit)}>
      <label>${t("labels.search")}
        <input name="name" dir="auto" autocomplete="off" autofocus maxlength=${LABEL_NAME_MAX} @input=${search}>
      </label>
      <div class="found">
        ${repeat(found, (label) => label.keyword, (label) => line(label, label === found[0]))}
        ${typed.trim() && found[0]?.name.toLowerCase() !== typed.trim().toLowerCase()
          ? html`<button type="button" class="named ${found.length ? "" : "first"}" @click=${actOnce(create)}>
              ${icon("plus")}${t("labels.create", { name: typed.trim() })}
            </button>`
          : nothing}
      </div>
      ${failure ? html`<p class="complaint" role="alert">${failure}</p>` : nothing}
      <div class="buttons">
        <button type="button" class="named" @click=${() => finish(new Map())}>${t("cancel")}</button>
        <button class="primary">${t("labels.apply")}</button>
      </div>
    </form>`;
    openDialog(() => dialog(t("labels.title"), content(findLabels()), () => finish(new Map())));
  });
}
