// Team mailboxes and groups: their tables, and the forms that make them.

import { awaitReload, call, getDomain, ignoreMissing } from "./calls.js";
import {
  AddressPicker,
  field,
  item,
  itemList,
  PAGE,
  PagedList,
  removeButton,
  rowButton,
  suggestAccounts,
  suggestGroups,
  table,
} from "./controls.js";
import {
  askToConfirm,
  closeDialog,
  completeTarget,
  dialog,
  DialogNews,
  doing,
  findDomain,
  focusSoon,
  makeAccountLink,
  mayChange,
  mayDiscard,
  notify,
  openDialog,
  when,
} from "./page.js";
import { html } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";
import { icon } from "./webmail/views/icons.js";

/** @typedef {{email: string, members: string[], is_unread: boolean}} Team */
/** @typedef {{group: string, members: string[]}} Group */

const MEMBERS_SHOWN = 4;

const teams = new PagedList(async (_, after) => {
  const answer = await call("teams", { after, limit: PAGE });
  return [answer.teams, answer.next_after];
});
const groups = new PagedList(async () => [(await call("groupMembers")).groups, null]);

/** A form with an address and its members. */
class MembersForm {
  news = new DialogNews();
  address = "";
  /** @type {string[]} */
  members = [];

  /** @param {boolean} takesGroups whether a group can be a member */
  constructor(takesGroups) {
    this.picker = new AddressPicker("members", {
      add: (text) => {
        this.members = [...new Set([...this.members, text.toLowerCase()])];
      },
      suggest: async (search) => [
        ...(await suggestAccounts(search, this.domain)),
        ...(takesGroups && this.domain ? await suggestGroups(this.domain) : []),
      ],
    });
  }

  get domain() {
    return this.address.includes("@") ? findDomain(this.address.trim().toLowerCase()) : getDomain();
  }

  /** Return the address and the members, also one that was typed but not added. A name alone gets the domain. */
  readFields() {
    this.picker.commit();
    const [address, ...members] = [this.address.trim().toLowerCase(), ...this.members].map((one) =>
      completeTarget(one, this.domain),
    );
    return { address, members };
  }

  close = async () => (await mayDiscard()) && closeDialog();

  /**
   * @param {string} title
   * @param {() => unknown} drawFields returns what stands above the members
   * @param {() => Promise<void>} save
   */
  open(title, drawFields, save) {
    const describe = () => JSON.stringify([this.address, this.members, this.picker.text]);
    const before = describe();
    const drop = (/** @type {string} */ member) => () => (this.members = this.members.filter((one) => one !== member));
    const drawForm = () =>
      html`<form id="members-form" class="lines" @submit=${doing(save, this.news.tell)}>
        ${drawFields()} ${itemList(this.members.map((one) => item(one, "", removeButton(one, drop(one)))))}
        ${this.picker.view(t("members.add"))} ${this.news.view("members-failure")}
        <div class="buttons">
          <button type="button" class="named" @click=${this.close}>${t("cancel")}</button>
          <button class="primary">${t("save")}</button>
        </div>
      </form>`;
    openDialog(
      () => dialog(title, drawForm(), { onClose: this.close }),
      () => describe() !== before,
    );
    focusSoon("#members-form input");
  }
}

function openTeamForm() {
  const form = new MembersForm(true);
  const named = { name: "" };
  const save = async () => {
    const { address: email, members } = form.readFields();
    const body = { email, members, ...(named.name.trim() && named) };
    // A refused attempt would stand in the audit log.
    const holder = await call("exists", {}, { ids: [email] }).catch(ignoreMissing);
    const existing = Boolean(holder?.exists && !holder.deleted);
    if (existing && !(await askToConfirm(t("teams.convert-ask", { email }), t("teams.convert"), t("teams.convert-about")))) return;
    await call("createTeam", {}, { body: { ...body, ...(existing && { existing }) } });
    closeDialog();
    await awaitReload(teams.load());
    notify(t("teams.created", { email }));
  };
  const hint = `support@${getDomain() ?? "example.org"}`;
  const drawFields = () =>
    html`<p class="about">${t("teams.about")}</p>
      ${field(t("address"), form, "address", { id: "team-address", required: true, hint })}
      ${field(t("name"), named, "name", { id: "team-name" })}`;
  form.open(t("teams.new"), drawFields, save);
}

/** Open the form that changes a group, or with null makes one. @param {Group | null} group */
function openGroupForm(group) {
  const form = new MembersForm(false);
  const before = group?.members ?? [];
  Object.assign(form, { address: group?.group ?? "", members: before });
  const save = async () => {
    const { address, members } = form.readFields();
    const changes = {
      added_members: members.filter((one) => !before.includes(one)),
      removed_members: before.filter((one) => !members.includes(one)),
    };
    const ids = [address];
    const saved = await (group ? call("changeGroup", {}, { ids, body: changes }) : call("createGroup", {}, { ids, body: { members } }));
    closeDialog();
    await awaitReload(teamSection.open());
    notify(t("groups.saved", { group: saved.group }));
  };
  const hint = `sales@${getDomain() ?? "example.org"}`;
  const drawFields = () =>
    html`${when(!group, () => field(t("name"), form, "address", { id: "group-name", required: true, hint }))}
      <p class="remark">${t("groups.no-mail", { section: t("section.addresses") })}</p>`;
  form.open(group?.group ?? t("groups.new"), drawFields, save);
}

/** @param {string} group */
async function deleteGroup(group) {
  if (!(await askToConfirm(t("groups.delete-ask", { group }), t("delete"), t("groups.delete-about")))) return "";
  await call("removeGroup", {}, { ids: [group] });
  await awaitReload(teamSection.open());
  return t("done");
}

/** @param {string[]} members */
function nameMembers(members) {
  const others = members.length > MEMBERS_SHOWN ? ` +${members.length - MEMBERS_SHOWN}` : "";
  return members.slice(0, MEMBERS_SHOWN).join(", ") + others || "–";
}

/** @param {Team} team */
function makeTeamRow({ email, members, is_unread }) {
  const label = t(mayChange() ? "change" : "show");
  const link = html`<a class="named" href=${makeAccountLink(email)} aria-label="${label}: ${email}">${label}</a>`;
  const warning = when(is_unread, () => html`<p class="remark">${t("leave.last-member", { lists: email })}</p>`);
  return [email, html`${nameMembers(members)}${warning}`, link];
}

/** @param {Group} row */
function makeGroupRow(row) {
  const { group, members } = row;
  const remove = doing(() => deleteGroup(group));
  const buttons = [rowButton(t("change"), group, () => openGroupForm(row)), rowButton(t("delete"), group, remove)];
  return [group, nameMembers(members), buttons];
}

/** @param {string} id @param {string} text @param {() => void} open */
function makeNewButton(id, text, open) {
  const button = html`<button type="button" id=${id} class="primary" @click=${open}>${icon("plus")}${text}</button>`;
  return when(mayChange(), () => button);
}

export const teamSection = {
  name: "teams",
  icon: "inbox",
  forget: () => [teams, groups].forEach((list) => list.clear()),
  open: () => Promise.all([teams.load(), groups.load()]),

  view() {
    const teamRows = /** @type {Team[]} */ (teams.rows).map(makeTeamRow);
    const groupRows = /** @type {Group[]} */ (groups.rows).map(makeGroupRow);
    return html`<div class="head">
        <h1>${t("section.teams")}</h1>
        ${makeNewButton("new-team", t("teams.new"), openTeamForm)}
      </div>
      <div class="card rows">
        ${table("team-rows", [t("kind.team"), t("forward.members"), ""], teamRows)}${teams.footer(t("teams.about"))}
      </div>
      <div class="head">
        <h2>${t("groups.title")}</h2>
        ${makeNewButton("new-group", t("groups.new"), () => openGroupForm(null))}
      </div>
      <div class="card rows">
        ${table("group-rows", [t("kind.group"), t("forward.members"), ""], groupRows)}${groups.footer(t("groups.about"))}
      </div>`;
  },
};
