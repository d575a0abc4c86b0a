// Pages that take the place of list and conversation. Each loads its modules when it is first needed.

import { loadModule } from "../modules.js";
import { changed } from "../store.js";
import { html } from "../templates.js";
import { t } from "../texts/texts.js";

/** The pages by the first word of their address. @type {Record<string, () => Promise<() => unknown>>} */
export const PAGES = {
  contacts: async () => (await loadModule("contacts/page.js")).prepareContactsPage(),
  settings: async () => (await loadModule("settings/page.js")).settingsPage,
};
/** What draws the pages that were opened. @type {Record<string, () => unknown>} */
const drawings = {};

/** @param {string} name */
async function loadPage(name) {
  drawings[name] = () => html`<main class="page" aria-busy="true"></main>`;
  try {
    drawings[name] = await PAGES[name]();
  } catch {
    const retry = () => loadPage(name);
    drawings[name] = () => html`<main class="page"><p class="empty">
      ${t("error.unreachable")} <button type="button" class="named" @click=${retry}>${t("retry")}</button>
    </p></main>`;
  }
  changed();
}

/** Load a page unless it was opened before, so that the next drawing can show it. @param {string} name */
export async function preparePage(name) {
  if (!drawings[name]) await loadPage(name);
}

/** Return a page of its own. @param {string} name */
export function drawPage(name) {
  preparePage(name);
  return drawings[name]();
}
