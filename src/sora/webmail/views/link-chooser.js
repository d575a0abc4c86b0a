// Asks for the address of a link in the text that is being written.

import { insertChildren } from "../content/parse-html.js";
import { html } from "../templates.js";
import { afterDrawing } from "../store.js";
import { t } from "../texts/texts.js";
import { closeDialog, dialog, openDialog } from "./dialog.js";

/** Write a link where the cursor is. */
function insertLink(href, textContent) {
  const whole = document.createElement("div");
  whole.append(Object.assign(document.createElement("a"), { href, textContent }));
  insertChildren(whole);
  // Firefox would add the next words to the link.
  const { focusNode } = getSelection();
  const link = (focusNode instanceof Element ? focusNode : focusNode?.parentElement)?.closest("a");
  if (link) getSelection().collapse(link.parentNode, [...link.parentNode.childNodes].indexOf(link) + 1);
}

/** Make the marked text a link, or no longer. Without marked text, the address itself is written. */
export function askForLink() {
  const selection = getSelection();
  if (!selection.rangeCount) return;
  const range = selection.getRangeAt(0).cloneRange();
  const around = /** @type {HTMLElement | null} */ (
    range.startContainer instanceof Element ? range.startContainer : range.startContainer.parentElement
  );
  const before = around?.closest("a")?.getAttribute("href") ?? "";
  if (before && range.collapsed) range.selectNodeContents(around.closest("a"));
  const submit = (event) => {
    event.preventDefault();
    const given = new FormData(event.target).get("address").toString().trim();
    const scheme = /^[^/]+@[^/]+$/.test(given) ? "mailto:" : "https://";
    const address = /^[a-z]+:/i.test(given) ? given : scheme + given;
    closeDialog();
    // The text cannot have the focus until the dialog is gone.
    afterDrawing(() => {
      /** @type {HTMLElement | null} */ (around?.closest("[contenteditable]"))?.focus();
      selection.removeAllRanges();
      selection.addRange(range);
      if (!given) document.execCommand("unlink");
      else if (range.collapsed) insertLink(address, given);
      else document.execCommand("createLink", false, address);
    });
  };
  const content = html`<form class="lines" @submit=${submit}>
    <label>${t("format.link-address")}<input name="address" inputmode="url" autofocus autocomplete="off" value=${before}></label>
    <div class="buttons"><button class="primary">${t("format.link")}</button></div>
  </form>`;
  openDialog(() => dialog(t("format.link"), content));
}
