// Dialogs: one at a time, above the page.

import { html, ref } from "../templates.js";
import { changed, state } from "../store.js";
import { t } from "../texts/texts.js";
import { icon } from "./icons.js";

/** Open a dialog; `view` returns its content whenever the page is drawn. */
export function openDialog(view) {
  state.dialog = view;
  changed();
}

export function closeDialog() {
  state.dialog = null;
  changed();
}

/** Return a dialog with a title. The Escape key and a click beside it close it and call `onClose`. */
export function dialog(title, content, onClose = closeDialog) {
  const show = (element) => element && !element.open && element.isConnected && element.showModal();
  // WebKit's search fields take Escape for themselves, even if there is nothing to clear.
  const leaveSearch = (event) => {
    if (event.key !== "Escape" || event.target.type !== "search" || event.target.value) return;
    event.preventDefault();
    onClose();
  };
  return html`<dialog
    aria-labelledby="dialog-title"
    ${ref((element) => element && queueMicrotask(() => show(element)))}
    @cancel=${(event) => {
      event.preventDefault();
      onClose();
    }}
    @keydown=${leaveSearch}
    @click=${(event) => event.target.tagName === "DIALOG" && onClose()}
  >
    <div class="dialog">
      <header role="none">
        <h2 id="dialog-title">${title}</h2>
        <button type="button" class="quiet" title=${t("close")} @click=${onClose}>
          ${icon("close")}<span class="spoken">${t("close")}</span>
        </button>
      </header>
      ${content}
    </div>
  </dialog>`;
}
