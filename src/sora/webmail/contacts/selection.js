// Several contacts at once: selecting, deleting and merging them.

import { offerUndo } from "../notices.js";
import { throwRefusal } from "../mail/changes.js";
import { go } from "../routes.js";
import { changed, state } from "../store.js";
import { html, live, nothing } from "../templates.js";
import { t } from "../texts/texts.js";
import { closeDialog, dialog, openDialog } from "../views/dialog.js";
import { actOnce } from "../views/gestures.js";
import { icon } from "../views/icons.js";
import { changeCards, createCards, destroyCards, fetchCards, findCard, listGroupsOf } from "./address-book.js";
import { makeMemberPatch, refreshCards } from "./address-book.js";
import { listAddresses, readTitle } from "./cards.js";
import { contactFacts, describeWork } from "./contact-view.js";
import { attemptChange } from "./failures.js";
import { makeCardPatch, mergeCards } from "./merging.js";

const MERGED_MAX = 20; // contacts that are merged at once

/** The ids of the selected contacts. */
const selected = new Set();

/** Create cards again that were deleted, unless they exist. Their groups still name them. */
async function restoreCards(cards) {
  const refusals = [];
  try {
    for await (const results of createCards(cards.map(({ id, ...card }) => card), () => {})) {
      refusals.push(...results.map(({ error }) => error).filter((error) => error && !error.existingId));
    }
  } finally {
    await refreshCards().catch(() => {});
  }
  throwRefusal(refusals);
}

/** Delete contacts or a group; the user can undo it. `onRestored` is called after that. */
export function deleteCards(ids, onRestored = () => {}) {
  return attemptChange(async () => {
    const cards = await fetchCards(ids);
    if (ids.includes(state.route.query)) go({ page: "contacts", query: "" }, { replaces: true });
    const undo = () => attemptChange(() => restoreCards(cards).then(() => onRestored(cards)));
    let text = t("contacts.deleted-some");
    try {
      const refusals = await destroyCards(ids);
      const [count, name] = [cards.length, readTitle(cards[0] ?? {})];
      const done = count === 1 ? t("contacts.deleted", { name }) : t("contacts.deleted-many", { count });
      if (refusals.every(({ type }) => type === "notFound")) text = done;
    } catch {
      // A part may be gone, so the offer to undo it must not give way to the error.
    }
    offerUndo(text, undo, { isLasting: ids.length > 1 });
  });
}

async function storeMerged(ids, keptId) {
  // Another device may have changed them while the preview was open.
  const cards = await fetchCards(ids);
  const [kept, others] = [cards.find(({ id }) => id === keptId), cards.filter(({ id }) => id !== keptId)];
  if (!kept) throwRefusal([{ type: "notFound" }]);
  const { card } = mergeCards(kept, others);
  const groups = [...new Set(others.flatMap(listGroupsOf))].filter((group) => !group.members[kept.uid]);
  const patchGroups = (isMember) => Object.fromEntries(groups.map((one) => [one.id, makeMemberPatch(one, [kept.uid], isMember)]));
  // The others are deleted only after the joined card is stored.
  await changeCards({ update: { [kept.id]: makeCardPatch(kept, card) } });
  await changeCards({ update: patchGroups(true) });
  await changeCards({ destroy: others.map(({ id }) => id) });
  selected.clear();
  go({ page: "contacts", query: kept.id });
  const undo = async () => {
    await restoreCards(others);
    await changeCards({ update: { ...patchGroups(false), [kept.id]: makeCardPatch(card, kept) } });
  };
  offerUndo(t("contacts.merged", { name: readTitle(card) }), () => attemptChange(undo));
}

/** Show what the joined contact will have, and let the user choose whose name it keeps. */
async function previewMerging(ids) {
  const cards = (await fetchCards(ids)).sort((a, b) => ids.indexOf(a.id) - ids.indexOf(b.id));
  if (cards.length < 2) throwRefusal([{ type: "notFound" }]);
  let [kept] = cards;
  const choice = (card) => html`<label class="choice">
    <input type="radio" name="kept" .checked=${card === kept} @change=${() => ((kept = card), changed())}>
    <span><bdi>${readTitle(card)}</bdi> <span class="about">${listAddresses(card)[0] ?? ""}</span></span>
  </label>`;
  const submit = () => {
    closeDialog();
    return attemptChange(() => storeMerged(ids, kept.id));
  };
  const nameDropped = (dropped) => dropped.map((name) => (name === "birth" ? t("contacts.birthday") : name)).join(", ");
  const content = ({ card, dropped }) => html`<form class="lines contact-import" @submit=${actOnce(submit)}>
    <fieldset><legend>${t("contacts.merge-name")}</legend>${cards.map(choice)}</fieldset>
    <div class="merged">
      <p class="about">${describeWork(card)}</p>
      ${contactFacts(card, [...new Set(cards.flatMap(listGroupsOf))])}
    </div>
    ${dropped.length ? html`<p class="complaint">${t("contacts.merge-dropped", { names: nameDropped(dropped) })}</p>` : nothing}
    <div class="buttons">
      <button type="button" class="named" @click=${closeDialog}>${t("cancel")}</button>
      <button class="primary">${t("contacts.merge")}</button>
    </div>
  </form>`;
  openDialog(() => dialog(t("contacts.merge-title"), content(mergeCards(kept, cards.filter((one) => one !== kept)))));
}

/** Return the box that selects a contact. */
export function selectionBox(card) {
  const toggle = () => {
    if (!selected.delete(card.id)) selected.add(card.id);
    changed();
  };
  return html`<input type="checkbox" aria-label=${t("list.select", { subject: readTitle(card) })}
    .checked=${live(selected.has(card.id))} @change=${toggle}>`;
}

/** Return the heading of the listed people, with what can be done to the selected ones. A search keeps the selection. */
export function selectionBar(people) {
  for (const id of selected) if (!findCard(id)) selected.delete(id);
  const ids = [...selected];
  const isAll = people.length > 0 && people.every(({ id }) => selected.has(id));
  const toggleAll = () => {
    if (isAll) selected.clear();
    else for (const { id } of people) selected.add(id);
    changed();
  };
  const merge = html`<button type="button" class="named" @click=${() => attemptChange(() => previewMerging(ids))}>
    ${t("contacts.merge")}
  </button>`;
  const remove = html`<button type="button" class="quiet" title=${t("contacts.delete-selected")}
    @click=${actOnce(() => deleteCards(ids))}>
    ${icon("trash")}<span class="spoken">${t("contacts.delete-selected")}</span>
  </button>`;
  return html`<div class="contact-selection">
    <input type="checkbox" aria-label=${t("action.select-all")} title=${t("action.select-all")} .checked=${live(isAll)}
      .indeterminate=${live(ids.length > 0 && !isAll)} @change=${toggleAll}>
    <h2 aria-live="polite">${ids.length ? t("contacts.selected", { count: ids.length }) : t("contacts.people")}</h2>
    ${ids.length > 1 && ids.length <= MERGED_MAX ? merge : nothing} ${ids.length ? remove : nothing}
  </div>`;
}
