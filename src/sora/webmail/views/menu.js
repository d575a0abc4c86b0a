// The mailboxes, and what else one can go to.

import { decodeDomain } from "../content/domain-spellings.js";
import { findAction } from "../actions/actions.js";
import { html, nothing } from "../templates.js";
import { findAbsenceState } from "../mail/absence.js";
import { askForNotifications, mayAskForNotifications } from "../mail/notifications.js";
import { address } from "../routes.js";
import { signOut } from "../session.js";
import { afterDrawing, changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import { actionButton } from "./action-button.js";
import { brand } from "./brand.js";
import { dropMenu } from "./drop-menu.js";
import { folderTree } from "./folder-tree.js";
import { icon } from "./icons.js";

/** Show the mailboxes on small screens, or no longer; the focus goes with them. */
function toggleMenu() {
  state.isMenuOpen = !state.isMenuOpen;
  if (!state.isMenuOpen) changed();
  else afterDrawing(() => /** @type {HTMLElement} */ (document.querySelector("#menu .mailboxes a")).focus());
}

/** Return the button that opens the mailboxes on small screens. */
export function menuOpener() {
  return html`<button type="button" class="quiet menu-opener" aria-controls="menu" aria-expanded=${state.isMenuOpen}
    @click=${toggleMenu}>
    ${icon("menu")}<span class="spoken">${t("menu.title")}</span>
  </button>`;
}

/** Close the mailboxes by the Escape key. */
function leaveMenu(event) {
  if (event.key !== "Escape" || event.defaultPrevented || !state.isMenuOpen) return;
  event.preventDefault();
  toggleMenu();
}

export function menu() {
  const account = [
    ...(mayAskForNotifications() ? [{ text: t("notifications.allow"), icon: "bell", act: askForNotifications }] : []),
    { text: t("action.help"), icon: "help", act: findAction("help").run },
    { text: t("sign-out"), icon: "leave", act: () => signOut() },
    { text: t("sign-out-everywhere"), icon: "leave", act: () => signOut({ everywhere: true }) },
  ];
  return html`<nav class="menu" id="menu" aria-label=${t("menu.title")} @keydown=${leaveMenu}>
    ${brand()}
    ${actionButton("write", { isNamed: true })}
    ${folderTree()}
    ${findAbsenceState() === "on"
      ? html`<a class="away" href=${address({ page: "settings", query: "absence" })}>
          ${icon("calendar")}<span class="name">${t("absence.active")}</span>
        </a>`
      : nothing}
    <a href=${address({ page: "contacts" })} aria-current=${state.route.page === "contacts" ? "page" : nothing}>
      ${icon("people")}<span class="name">${t("contacts.title")}</span>
    </a>
    <footer>
      ${dropMenu(decodeDomain(state.address), "user", account, { isNamed: true })}
      <a class="quiet" href=${address({ page: "settings" })} title=${t("settings.title")}
        aria-current=${state.route.page === "settings" ? "page" : nothing}>
        ${icon("settings")}<span class="spoken">${t("settings.title")}</span>
      </a>
    </footer>
  </nav>`;
}
