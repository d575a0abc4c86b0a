// The members of a group, and the dialog for its name.

import { html, live, nothing, repeat } from "../templates.js";
import { go } from "../routes.js";
import { afterDrawing, changed } from "../store.js";
import { t } from "../texts/texts.js";
import { closeDialog, dialog, openDialog } from "../views/dialog.js";
import { actOnce } from "../views/gestures.js";
import { icon } from "../views/icons.js";
import { changeCards, findDefaultBook, listGroups, listMembers, listPeople } from "./address-book.js";
import { makeMemberPatch, searchCards } from "./address-book.js";
import { readName, readTitle } from "./cards.js";
import { cardAddress, cardSummary } from "./contact-view.js";
import { attemptChange } from "./failures.js";
import { showFirst } from "./long-list.js";

const CANDIDATES_MAX = 6;

/** What is typed to find new members, and for which group. */
let search = { id: "", text: "" };

/** Ask for the name of a group; null: a new one. */
export function nameGroup(group) {
  // Files of contacts know a group only by its name.
  const check = ({ target }) => {
    const isTaken = listGroups().some((one) => one.id !== group?.id && readName(one) === target.value.trim());
    target.setCustomValidity(isTaken ? t("contacts.group-taken") : "");
  };
  const submit = async (event) => {
    const name = { full: event.target.elements.name.value.trim() };
    closeDialog();
    await attemptChange(async () => {
      if (group) return changeCards({ update: { [group.id]: { name } } });
      const create = { group: { kind: "group", name, members: {}, addressBookIds: await findDefaultBook() } };
      go({ page: "contacts", query: (await changeCards({ create })).created.group.id });
    });
  };
  const form = html`<form class="lines" @submit=${actOnce(submit)}>
    <label>${t("contacts.group-name")}
      <input name="name" dir="auto" required pattern=".*\\S.*" autofocus autocomplete="off"
        .defaultValue=${group ? readName(group) : ""} @input=${check}>
    </label>
    <div class="buttons">
      <button type="button" class="named" @click=${closeDialog}>${t("cancel")}</button>
      <button class="primary">${t("settings.save")}</button>
    </div>
  </form>`;
  openDialog(() => dialog(group ? t("contacts.rename") : t("contacts.new-group"), form));
}

function setMember(group, card, isMember) {
  search.text = "";
  afterDrawing(() => document.querySelector("#new-member")?.focus({ preventScroll: true }));
  return attemptChange(() => changeCards({ update: { [group.id]: makeMemberPatch(group, [card.uid], isMember) } }));
}

function memberRow(group, card, isMember) {
  const label = t(isMember ? "contacts.remove" : "contacts.add-member", { name: readTitle(card) });
  return html`<li>
    <a href=${cardAddress(card)}>${cardSummary(card)}</a>
    <button type="button" class="quiet" title=${label} @click=${() => setMember(group, card, !isMember)}>
      ${icon(isMember ? "close" : "plus")}<span class="spoken">${label}</span>
    </button>
  </li>`;
}

/** Return the members of a group, with a field that finds further ones. */
export function groupMembers(group) {
  if (search.id !== group.id) search = { id: group.id, text: "" };
  const findCandidates = () => {
    const found = search.text.trim() ? searchCards(listPeople(), search.text) : [];
    return found.filter((card) => group.members?.[card.uid] !== true).slice(0, CANDIDATES_MAX);
  };
  const type = (event) => {
    search.text = event.target.value;
    changed();
  };
  const addFirst = (event) => {
    event.preventDefault();
    const [card] = findCandidates();
    if (card) setMember(group, card, true);
  };
  const candidates = findCandidates();
  const rows = (cards, isMember) => repeat(cards, (card) => card.id, (card) => memberRow(group, card, isMember));
  const members = new Set(listMembers(group));
  return html`<form class="lines" @submit=${addFirst}>
      <label>${t("contacts.find-members")}
        <input id="new-member" type="search" dir="auto" autocomplete="off" .value=${live(search.text)} @input=${type}>
      </label>
    </form>
    ${candidates.length ? html`<ul class="contact-rows candidates">${rows(candidates, false)}</ul>` : nothing}
    ${search.text.trim() && !candidates.length ? html`<p class="about" role="status">${t("contacts.none-found")}</p>` : nothing}
    ${showFirst(
      group.id,
      listPeople().filter((card) => members.has(card)),
      (cards) => html`<ul class="contact-rows members">${rows(cards, true)}</ul>`,
    )}`;
}
