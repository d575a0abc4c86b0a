// The folders in the menu: the user's own ones and those that others share, as trees that fold.

import { decodeDomain } from "../content/domain-spellings.js";
import { accountId, accountOf, listAccounts } from "../jmap/connection.js";
import { holdKeysFor } from "../early-keys.js";
import { html, nothing, repeat } from "../templates.js";
import { showsConversations } from "../mail/list-options.js";
import { listMailboxTree, mailboxName, openMailbox } from "../mail/mailboxes.js";
import { loadModule } from "../modules.js";
import { address, onRoute } from "../routes.js";
import { changed, state } from "../store.js";
import { locale, t } from "../texts/texts.js";
import { dragOut, dragOver, dropInto } from "./dragging.js";
import { icon } from "./icons.js";
import { labelLines, starredLine } from "./labels.js";

const STORED = "folded";
const UNFOLDED_MAX = 20; // folders of an account up to which all are unfolded at first
const ICONS = ["inbox", "drafts", "sent", "archive", "junk", "trash"];

/** Whether a folder or an account is folded, by its id, as far as the user has chosen. @type {Record<string, boolean>} */
const choices = JSON.parse(localStorage.getItem(STORED) ?? "{}");
let showsUnsubscribed = false;

function setFolded(id, isFolded) {
  choices[id] = isFolded;
  localStorage.setItem(STORED, JSON.stringify(choices));
  changed();
}

// The folder that is opened comes into sight.
onRoute((route, before) => {
  const mailbox = state.mailboxes.get(route.mailbox);
  if (!mailbox || route.mailbox === before.mailbox) return;
  choices[accountOf(mailbox.id)] = false;
  for (let id = mailbox.parentId; id; id = state.mailboxes.get(id)?.parentId) choices[id] = false;
});

/** Return the number that stands beside a mailbox: what is unread, or all drafts. */
function countOf(mailbox) {
  if (mailbox.role === "drafts") return mailbox.totalEmails;
  if (["sent", "trash", "junk"].includes(mailbox.role)) return 0;
  return showsConversations() ? mailbox.unreadThreads : mailbox.unreadEmails;
}

/** Return the entries of a tree that the user has subscribed to, with those above them. */
function omitUnsubscribed(tree) {
  // Many programs never subscribe; then the lack of a subscription says nothing.
  if (!tree.some(({ mailbox }) => mailbox.isSubscribed && !mailbox.role)) return tree;
  const needed = new Set();
  const open = openMailbox();
  for (const { mailbox } of tree.toReversed()) {
    if (mailbox.isSubscribed || mailbox.role || mailbox === open || needed.has(mailbox.id)) {
      needed.add(mailbox.id).add(mailbox.parentId);
    }
  }
  return tree.filter(({ mailbox }) => needed.has(mailbox.id));
}

/** Return the lines of a tree that are in sight. A folded one also counts what is unread below it. */
function foldTree(tree, total) {
  const lines = [];
  tree.forEach(({ mailbox, depth }, at) => {
    const last = lines.at(-1);
    if (last?.isFolded && depth > last.depth) {
      if (!["trash", "junk"].includes(last.mailbox.role)) last.count += countOf(mailbox);
      return;
    }
    const hasChildren = tree[at + 1]?.depth > depth;
    const isFolded = hasChildren && (choices[mailbox.id] ?? total > UNFOLDED_MAX);
    lines.push({ mailbox, depth, hasChildren, isFolded, count: countOf(mailbox) });
  });
  return lines;
}

function badge(count) {
  return count ? html`<span class="count">${count.toLocaleString(locale)}</span>` : nothing;
}

function folderLine({ mailbox, depth, hasChildren, isFolded, count }) {
  const name = mailboxName(mailbox);
  return html`<li .style=${`--level: ${depth}`} @dragenter=${(event) => dragOver(event, mailbox)}
    @dragover=${(event) => dragOver(event, mailbox)} @dragleave=${dragOut}
    @drop=${(event) => dropInto(event, mailbox)}>
    ${hasChildren
      ? html`<button type="button" class="fold" aria-expanded=${!isFolded} aria-label=${t("folders.below", { name })}
          @click=${() => setFolded(mailbox.id, !isFolded)}>${icon(isFolded ? "next" : "down")}</button>`
      : nothing}
    <a class=${count && mailbox.role !== "drafts" ? "unread" : ""} href=${address({ mailbox: mailbox.id })}
      aria-current=${openMailbox() === mailbox ? "page" : "false"}>
      ${icon(ICONS.includes(mailbox.role) ? mailbox.role : "folder")}
      <span class="name" dir="auto">${name}</span>${badge(count)}
    </a>
  </li>`;
}

const drawLines = (tree, total = tree.length) => repeat(foldTree(tree, total), ({ mailbox }) => mailbox.id, folderLine);

function sharedAccount({ id, name: address }) {
  const name = decodeDomain(address);
  const tree = listMailboxTree(id);
  const isFolded = choices[id] ?? false;
  const unread = tree.reduce((sum, { mailbox }) => sum + (mailbox.role === "drafts" ? 0 : countOf(mailbox)), 0);
  return html`<li class="account">
      <button type="button" aria-expanded=${!isFolded} title=${t("folders.shared-by", { name })}
        @click=${() => setFolded(id, !isFolded)}>
        ${icon(isFolded ? "next" : "down")}<span class="name">${name}</span>${isFolded ? badge(unread) : nothing}
      </button>
    </li>
    ${isFolded ? nothing : drawLines(tree)}`;
}

async function addMailbox() {
  (await holdKeysFor(loadModule("settings/mailbox-editing.js"))).editMailbox(null);
}

function toggleUnsubscribed() {
  showsUnsubscribed = !showsUnsubscribed;
  changed();
}

export function folderTree() {
  const all = listMailboxTree();
  const subscribed = omitUnsubscribed(all);
  const count = all.length - subscribed.length;
  const others = listAccounts().filter(({ id }) => id !== accountId());
  const isNested = [...state.mailboxes.values()].some((mailbox) => mailbox.parentId);
  const shown = showsUnsubscribed ? all : subscribed;
  // The inbox comes first, with the folders below it.
  const second = shown.findIndex(({ depth }, at) => at > 0 && depth === 0);
  const [inbox, rest] = second < 0 ? [shown, []] : [shown.slice(0, second), shown.slice(second)];
  return html`<ul class="mailboxes ${isNested ? "nested" : ""}">
    ${drawLines(inbox, shown.length)}${starredLine()}${drawLines(rest, shown.length)}
    ${count
      ? html`<li><button type="button" class="named add" aria-expanded=${showsUnsubscribed} @click=${toggleUnsubscribed}>
          ${icon(showsUnsubscribed ? "up" : "down")}${t(showsUnsubscribed ? "folders.fewer" : "folders.more", { count })}
        </button></li>`
      : nothing}
    <li><button type="button" class="named add" @click=${addMailbox}>${icon("plus")}${t("mailboxes.add")}</button></li>
    ${labelLines()}
    ${repeat(others, ({ id }) => id, sharedAccount)}
  </ul>`;
}
