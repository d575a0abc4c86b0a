// The mailboxes and the room that they have.

import { call, offers } from "../jmap/connection.js";
import { html, live, nothing, repeat } from "../templates.js";
import { listMailboxTree, mailboxName, mayShare } from "../mail/mailboxes.js";
import { locale, t } from "../texts/texts.js";
import { formatSize } from "../times.js";
import { icon } from "../views/icons.js";
import { deleteMailbox } from "./mailbox-deleting.js";
import { changeMailbox, editMailbox } from "./mailbox-editing.js";
import { Source } from "./section.js";
import { shareMailbox } from "./sharing.js";

const quotas = new Source(async () => {
  if (!offers("quota")) return [];
  // The server tells only the quotas of types whose capability is named.
  const [answer] = await call(["Quota/get", { ids: null }], ["Mailbox/get", { ids: [] }]);
  return answer.list;
});

function quotaBar({ used, hardLimit, resourceType, scope, name, warnLimit }) {
  const write = (number) => (resourceType === "octets" ? formatSize(number) : number.toLocaleString(locale));
  const key = resourceType === "octets" ? "storage.octets" : "storage.messages";
  const text = t(key, { used: write(used), limit: write(hardLimit) });
  const isFull = warnLimit !== null && used >= warnLimit;
  return html`<div class="quota ${isFull ? "full" : ""}">
    <span>${scope === "domain" ? `${name}: ` : ""}${text}</span>
    <progress max=${hardLimit || 1} .value=${Math.min(used, hardLimit || 1)} aria-label=${text}></progress>
  </div>`;
}

function mailboxRow({ mailbox, depth }) {
  const name = mailboxName(mailbox);
  const subscribe = (event) => changeMailbox(mailbox, { isSubscribed: event.target.checked });
  const mayRename = !mailbox.role && mailbox.myRights.mayRename;
  const mayDelete = !mailbox.role && mailbox.myRights.mayDelete;
  return html`<li .style=${`--depth: ${depth}`}>
    ${icon("folder")}
    <span class="what"><b dir="auto">${name}</b>
      <span class="about">${t("mailboxes.count", { count: mailbox.totalEmails })}
        ${mailbox.shareWith ? `· ${t("sharing.shared")}` : nothing}</span></span>
    <label class="choice" title=${t("mailboxes.subscribed-hint")}>
      <input type="checkbox" .checked=${live(mailbox.isSubscribed)} @change=${subscribe}>
      ${t("mailboxes.subscribed")}<span class="spoken"> ${name}</span>
    </label>
    ${mayShare(mailbox)
      ? html`<button type="button" class="quiet" title=${t("sharing.share")} @click=${() => shareMailbox(mailbox)}>
          ${icon("user")}<span class="spoken">${t("sharing.share")}: ${name}</span>
        </button>`
      : nothing}
    <span class="acts">
      ${mayRename
        ? html`<button type="button" class="quiet" title=${t("mailboxes.edit")} @click=${() => editMailbox(mailbox)}>
            ${icon("write")}<span class="spoken">${t("mailboxes.edit")}: ${name}</span>
          </button>`
        : nothing}
      ${mayDelete
        ? html`<button type="button" class="quiet" title=${t("action.delete")} @click=${() => deleteMailbox(mailbox)}>
            ${icon("trash")}<span class="spoken">${t("action.delete")}: ${name}</span>
          </button>`
        : nothing}
    </span>
  </li>`;
}

/** @type {import("./page.js").Section} */
export const mailboxes = {
  name: "mailboxes",
  icon: "folder",
  open: () => quotas.load(),
  view: () => html`${quotas.show((found) => found.map(quotaBar))}
    <ul class="things tree">${repeat(listMailboxTree(), ({ mailbox }) => mailbox.id, mailboxRow)}</ul>
    <button type="button" class="named add" @click=${() => editMailbox(null)}>${icon("plus")}${t("mailboxes.add")}</button>`,
};
