// Moves or deletes what meets some conditions in one folder of an account, after a preview, and undoes that.

import { awaitReload, call, takeWarnings } from "./calls.js";
import { field, select } from "./controls.js";
import { changed, dialog, DialogNews, doing, openDialog, when } from "./page.js";
import { listSome, nameMailbox } from "./webmail/settings/access-entries.js";
import { html } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";
import { formatSize, mediumDate } from "./webmail/times.js";

/**
 * @typedef {{id: string, run: string, mailbox: string, into: string | null, messages: number, size: number,
 *   first_arrived_at: string, last_arrived_at: string, senders: {email: string, messages: number}[],
 *   gaining_readers: string[], losing_readers: string[]}} Preview
 */

const TEXT_CONDITIONS = ["from", "subject", "delivered_to"];
const TIME_CONDITIONS = ["since", "before", "saved_before"];

/** @param {Preview} preview */
function previewView({ messages, size, first_arrived_at, last_arrived_at, senders, gaining_readers, losing_readers }) {
  if (!messages) return html`<p id="tidy-preview" role="status">${t("nothing-found")}</p>`;
  const period = { first: mediumDate(first_arrived_at), last: mediumDate(last_arrived_at) };
  const named = senders.map((one) => `${one.email || t("trace.no-sender")} (${one.messages})`).join(", ");
  const readers = (/** @type {string} */ key, /** @type {string[]} */ names) =>
    when(names.length, () => html`<p>${t(key, { readers: listSome(names) })}</p>`);
  return html`<div id="tidy-preview" role="status">
    <p><b>${t("storage.messages", { count: messages })} · ${formatSize(size)}</b> · ${t("tidy.period", period)}</p>
    <p class="about"><bdi>${named}</bdi></p>
    ${readers("tidy.gaining", gaining_readers)}${readers("tidy.losing", losing_readers)}</div>`;
}

class TidyDialog {
  news = new DialogNews();
  /** @type {Record<string, string>} */
  form = { mailbox: "INBOX", action: "move", into: "", from: "", subject: "", delivered_to: "", since: "", before: "", saved_before: "" };
  /** The last preview, with the choice that it is for. @type {{choice: string, preview: Preview} | null} */
  shown = null;
  /** The id of the last run, until it is undone. */
  run = "";

  /** @param {string} email @param {string[]} folders @param {{onChanged: () => Promise<unknown>, onClose: () => void}} listeners */
  constructor(email, folders, { onChanged, onClose }) {
    this.ids = [email];
    this.folders = folders;
    this.onChanged = onChanged;
    this.onClose = onClose;
  }

  /** The parameters of the calls, as the visible fields give them. */
  get choice() {
    const { form } = this;
    return {
      mailbox: form.mailbox,
      ...(form.action === "move" && { into: form.into.trim() }),
      ...(form.action === "duplicates" && { duplicates: true }),
      ...Object.fromEntries(TEXT_CONDITIONS.map((name) => [name, form[name].trim()])),
      ...Object.fromEntries(TIME_CONDITIONS.map((name) => [name, form[name] && new Date(form[name]).toISOString()])),
    };
  }

  /** A preview counts only until a field is changed. */
  get preview() {
    return this.shown?.choice === JSON.stringify(this.choice) ? this.shown.preview : null;
  }

  look = doing(async () => {
    const { choice } = this;
    this.shown = { choice: JSON.stringify(choice), preview: await call("previewRun", choice, { ids: this.ids }) };
    return "";
  }, this.news.tell);

  start = doing(async () => {
    const { choice, preview } = this;
    // A time that is only half typed has no value, so it would be shown but ignored.
    if (!preview || !(/** @type {HTMLFormElement} */ (document.querySelector("#tidy")).reportValidity())) return "";
    const isMove = this.form.action === "move";
    // If the answer is lost, the run can still be undone.
    Object.assign(this, { shown: null, run: preview.run });
    changed();
    const query = { ...choice, preview: preview.id, run: preview.run };
    const { ids } = this;
    const done = await (isMove ? call("moveMessages", query, { ids }) : call("deleteMessages", query, { ids }));
    await awaitReload(this.onChanged());
    const text = t(isMove ? "tidy.moved" : "tidy.deleted", { number: done.messages, run: done.run });
    return [text, ...takeWarnings()].join(" ");
  }, this.news.tell);

  undo = doing(async () => {
    const done = await call("undoRun", {}, { ids: [...this.ids, this.run] });
    Object.assign(this, { shown: null, run: "" });
    await awaitReload(this.onChanged());
    return t("tidy.undone", { number: done.messages });
  }, this.news.tell);

  view = () => {
    const { form, preview } = this;
    const actions = ["move", "delete", "duplicates"].map((name) => [name, t(`tidy.${name}`)]);
    const condition = (/** @type {string} */ type) => (/** @type {string} */ name) =>
      field(t(`tidy.${name}`), form, name, { id: `tidy-${name}`, type });
    const content = html`<form id="tidy" @submit=${this.look}>
      <div class="tidy-fields">
        ${select(t("folder"), form, "mailbox", this.folders.map((name) => [name, nameMailbox(name)]), "tidy-mailbox")}
        ${select(t("tidy.action"), form, "action", actions, "tidy-action")}
        ${form.action === "move" ? field(t("tidy.into"), form, "into", { id: "tidy-into", required: true, list: "tidy-folders" }) : html`<span></span>`}
        ${TEXT_CONDITIONS.map(condition("text"))}${TIME_CONDITIONS.map(condition("datetime-local"))}
      </div>
      <datalist id="tidy-folders">${this.folders.map((name) => html`<option value=${name}></option>`)}</datalist>
      ${preview && previewView(preview)}${this.news.view("tidy-news")}
      <div class="buttons">
        ${when(this.run, () => html`<button type="button" id="tidy-undo" class="named" @click=${this.undo}>${t("tidy.undo")}</button>`)}
        <button id="tidy-look" class="outlined">${t("removal.look")}</button>
        <button type="button" id="tidy-start" class="primary" ?disabled=${!preview?.messages} @click=${this.start}>${t(`tidy.${form.action}`)}</button>
      </div></form>`;
    return dialog(`${t("tidy.title")}: ${this.ids[0]}`, content, { kind: "guide wide", onClose: this.onClose });
  };
}

/** @param {string} email @param {{onChanged: () => Promise<unknown>, onClose: () => void}} listeners */
export async function openTidying(email, listeners) {
  const { mailboxes } = await call("mailboxes", {}, { ids: [email] });
  openDialog(new TidyDialog(email, mailboxes.map((/** @type {{name: string}} */ one) => one.name), listeners).view);
}
