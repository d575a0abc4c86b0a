// The texts and pictures of a message, below the notice of pictures that are withheld.

import { foldQuotations } from "../content/folding.js";
import { toText } from "../content/html-to-text.js";
import { mailFrame } from "../content/mail-frame.js";
import { findPicturePart, readParts } from "../content/message-parts.js";
import { prepareParser, removeTags } from "../content/parse-html.js";
import { readPlainText } from "../content/plain-text.js";
import { html, keyed, nothing } from "../templates.js";
import { readVisibleHtml } from "../content/visible-html.js";
import { omitTwins } from "../mail/conversations.js";
import { listThread, partUrl } from "../mail/emails.js";
import { changed } from "../store.js";
import { locale, t } from "../texts/texts.js";
import { icon } from "./icons.js";
import { listCalendarParts, listCalendars } from "./invitation.js";
import { pictureNotice, showsRemotePictures } from "./remote-pictures.js";

/** The blob ids of HTML parts in which remote pictures were found. @type {Set<string>} */
const withRemotePictures = new Set();
/** The elements of the plain texts that were shown. @type {WeakMap<object, {key: string, element: WeakRef<Element>}>} */
const plainTexts = new WeakMap();

/** Return the messages that the conversation shows above one. An attached message has none. */
function listEarlier(email) {
  const emails = omitTwins(listThread(email.threadId));
  const at = emails.findIndex((one) => one.id === email.id);
  return emails.slice(0, Math.max(0, at)).filter((one) => one.bodyValues && !one.keywords.$draft);
}

function showPlainText(email, { body, type }, earlier) {
  const key = `${locale} ${earlier.length}`;
  const shown = plainTexts.get(body)?.key === key && plainTexts.get(body).element.deref();
  if (shown) return shown;
  const element = readPlainText(body.value, type);
  foldQuotations(element, email, earlier);
  plainTexts.set(body, { key, element: new WeakRef(element) });
  return element;
}

function showHtml(email, { part, body }, earlier) {
  const options = {
    withPictures: showsRemotePictures(email),
    findPart: (cid) => {
      const found = findPicturePart(email, cid);
      return found && partUrl(found);
    },
    fold: (content) => foldQuotations(content, email, earlier),
    onRemotePicture: () => {
      withRemotePictures.add(part.blobId);
      changed();
    },
  };
  return keyed(`${part.blobId} ${options.withPictures} ${earlier.length}`, mailFrame(body.value, options));
}

function showPart(email, shown, earlier) {
  const { kind, part, body } = shown;
  if (kind === "picture") return html`<img class="picture" src=${partUrl(part)} alt=${part.name ?? ""} loading="lazy">`;
  const rest = body.isTruncated ? html`<p class="hint">${icon("file")} <span>${t("message.cut")}</span></p>` : nothing;
  return [(kind === "html" ? showHtml : showPlainText)(email, shown, earlier), rest];
}

let hasParser = false;

/** Load what `isTextOnly` needs for some Emails, and their invitations. */
export function prepareTextForms(emails) {
  emails.forEach(listCalendars);
  if (emails.flatMap(readParts).some(({ kind }) => kind === "html")) prepareParser().then(() => (hasParser = true), () => {});
}

function convertToPlain(shown) {
  const { kind, body } = shown;
  if (kind !== "html") return shown;
  const value = hasParser ? toText(readVisibleHtml(body.value, () => undefined)) : removeTags(body.value);
  return { ...shown, kind: "plain", type: "", body: { ...body, value } };
}

/**
 * Return the text of a message: HTML in a frame, everything else as text.
 * @param {import("../jmap/types.js").Email} email
 * @param {{isTextOnly?: boolean}} [options] `isTextOnly`: without frames, for which printing does not wait
 */
export function messageContent(email, { isTextOnly = false } = {}) {
  // The answer to an invitation has its subject as its text.
  const isRepetition = ({ body }) => body?.value.trim() === email.subject && listCalendarParts(email).length > 0;
  const parts = readParts(email).filter((one) => !isRepetition(one)).map((one) => (isTextOnly ? convertToPlain(one) : one));
  const earlier = listEarlier(email);
  return html`${pictureNotice(email, parts.some(({ part }) => withRemotePictures.has(part.blobId)))}
    <div class="content">${parts.map((shown) => showPart(email, shown, earlier))}</div>`;
}
