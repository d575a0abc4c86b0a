// The attachments of a message.

import { isPicture } from "../content/message-parts.js";
import { listContentIds } from "../content/content-ids.js";
import { saveFile } from "../download.js";
import { ask, call, MethodError } from "../jmap/connection.js";
import { html, nothing } from "../templates.js";
import { describeFailure } from "../mail/changes.js";
import { listFiles, listShownParts, loadAttachedEmail, partUrl } from "../mail/emails.js";
import { findKind } from "../mail/part-kinds.js";
import { isTnef, loadUnwrapped } from "../mail/wrapped.js";
import { loadModule } from "../modules.js";
import { notify } from "../notices.js";
import { changed } from "../store.js";
import { t } from "../texts/texts.js";
import { formatSize, fullDate } from "../times.js";
import { canShow, showPart } from "./attachment-viewer.js";
import { dialog, openDialog } from "./dialog.js";
import { icon } from "./icons.js";
import { listCalendarParts } from "./invitation.js";
import { messageContent } from "./message-content.js";

const THUMBNAIL_MAX = 10_000_000; // octets of a picture that is shown small
const SUBJECTS_MAX = 20; // attached messages that are named after their subjects
const SHOWN_MAX = 8; // attachments that are shown at first
/** What parts without a name are called, and the extension of their files, by their types. */
const KINDS = [
  [/^application\/pgp-signature$/, "signature", "asc"],
  [/^application\/(x-)?pkcs7-signature$/, "signature", "p7s"],
  [/^message\/(global-)?delivery-status$/, "delivery-report", "txt"],
  [/^message\/(global-)?disposition-notification$/, "receipt", "txt"],
  [/^(text\/rfc822|message\/global)-headers$/, "returned-header", "txt"],
  [/^message\/(rfc822|global)$/, "unnamed", "eml"],
  [/^image\/(png|jpeg|gif|webp|avif|bmp)$/, "picture", "$1"],
  [/^(?:application|text)\/(pdf|zip|html|csv)$/, "unnamed", "$1"],
  [/^text\/plain$/, "unnamed", "txt"],
  [/^text\/calendar$/, "unnamed", "ics"],
  [/^text\/(x-)?vcard$/, "unnamed", "vcf"],
];
/** The drawings of files, by their types or the ends of their names. */
const DRAWINGS = {
  pdf: /\bpdf$/,
  user: /vcard$|\.vcf$/,
  calendar: /calendar$|\.ics$/,
  sheet: /spreadsheet|ms-excel|[./](xls[xm]?|ods|[ct]sv|numbers)$/,
  slides: /presentation|powerpoint|\.(pp[ts]x?|odp)$/,
  text: /^text\/|wordprocessing|msword|\.(docx?|odt|rtf|txt|md|pages)$/,
  archive: /[./-](zip|gz|gzip|tar|7z|rar|xz|bz2)$/,
  pictures: /^image\/|\.(jpe?g|png|heic|tiff?|svg)$/,
  sound: /^audio\//,
  film: /^video\//,
};

/** The subjects of attached messages, by their blob ids. @type {Map<string, string>} */
const subjects = new Map();
/** Messages of which all attachments are shown, and those whose archive is being made, by their blob ids. */
const [unfolded, packing] = [new Set(), new Set()];

/** Return the parts that are not already shown within the text. @param {import("../jmap/types.js").Email} email */
function listAttachments(email) {
  const shown = listShownParts(email);
  const cids = listContentIds(shown.map((part) => email.bodyValues?.[part.partId]?.value ?? "").join(" "));
  const pictures = new Set(shown.filter(isPicture).map((part) => part.blobId));
  // An attached message has no cards for its calendars.
  const calendars = new Set(email.threadId ? listCalendarParts(email).filter((part) => !part.name) : []);
  return listFiles(email).filter(
    (part) => !(isPicture(part) && (cids.has(part.cid) || pictures.has(part.blobId))) && !calendars.has(part),
  );
}

function isMessage(part) {
  return findKind(part) === "message" || isTnef(part);
}

function isPdf(part) {
  return part.type === "application/pdf" || /\.pdf$/i.test(part.name ?? "");
}

function findDrawing(part) {
  if (isMessage(part)) return "unread";
  const find = (text) => Object.keys(DRAWINGS).find((name) => DRAWINGS[name].test(text));
  return find(/\.\w+$/.exec(part.name ?? "")?.[0].toLowerCase() ?? "") ?? find(part.type) ?? "file";
}

const hasThumbnail = (part) => isPicture(part) && part.size <= THUMBNAIL_MAX;

/** Show the preview with which a file of contacts is imported. */
async function importContacts(url, name) {
  try {
    const [{ importFile }, answer] = await Promise.all([loadModule("contacts/import-dialog.js"), ask(url)]);
    if (!answer.ok) throw new MethodError("notFound");
    await importFile(new File([await answer.blob()], name));
  } catch (error) {
    notify({ text: describeFailure(error) });
  }
}

/** Return what a part is called on the page, and as a file. */
function nameAttachment(part) {
  // Characters that turn the direction round could disguise an extension.
  const given = part.name?.replace(/\p{Bidi_Control}/gu, "");
  if (given) return { name: given, file: given };
  const [types, kind = "unnamed", extension] = KINDS.find(([one]) => one.test(part.type)) ?? [];
  const name = subjects.get(part.blobId) || t(`attachment.${kind}`);
  return { name, file: types ? `${name}.${part.type.replace(types, extension)}` : name };
}

async function loadSubjects(parts) {
  const unnamed = parts.filter((part) => !part.name && isMessage(part)).slice(0, SUBJECTS_MAX);
  const blobIds = unnamed.map((part) => part.blobId).filter((id) => !subjects.has(id));
  if (!blobIds.length) return;
  for (const id of blobIds) subjects.set(id, "");
  const [{ parsed }] = await call(["Email/parse", { blobIds, properties: ["subject"] }]);
  for (const id of blobIds) subjects.set(id, parsed?.[id]?.subject ?? "");
  changed();
}

/** Show an attached message in a dialog; its source if it cannot be read as a message. */
async function showMessage(part) {
  const parsed = await loadAttachedEmail(part).catch(() => null);
  if (!parsed) {
    const source = { ...part, type: "text/plain" };
    await showPart(!isTnef(part) && canShow(source) ? source : part, nameAttachment(part));
    return;
  }
  // A message within a winmail.dat has the same type as its wrapper, and must stay a message of its own.
  const email = isTnef(part) ? parsed : await loadUnwrapped(parsed);
  const row = (key, text) => (text ? html`<dt>${t(key)}</dt><dd><bdi>${text}</bdi></dd>` : nothing);
  const people = (list) => list?.map((one) => (one.name ? `${one.name} <${one.email}>` : one.email)).join("; ");
  const content = () => html`<div class="viewer attached">
      <dl class="details">
        ${row("message.from", people(email.from))} ${row("message.to", people(email.to))} ${row("message.cc", people(email.cc))}
        ${row("message.date", email.sentAt && fullDate(email.sentAt))}
      </dl>
      ${attachments(email)} ${messageContent(email)}
    </div>
    <p class="buttons">
      <a class="named" href=${partUrl(part)} download=${nameAttachment(part).file}>${t("attachment.save")}</a>
    </p>`;
  openDialog(() => dialog(email.subject || t("no-subject"), content()));
}

/** Save parts as one archive. If one of them cannot be read, nothing is saved. */
async function saveAll(email, parts) {
  packing.add(email.blobId);
  changed();
  try {
    const { makeZip } = await loadModule("content/zip.js");
    const files = [];
    for (const part of parts) {
      const answer = await ask(partUrl(part));
      if (!answer.ok) throw new Error(t("error.notFound"));
      files.push({ name: nameAttachment(part).file, octets: new Uint8Array(await answer.arrayBuffer()) });
    }
    const name = `${email.subject?.slice(0, 100) || t("attachment.unnamed")}.zip`;
    saveFile(makeZip(files, new Date(email.receivedAt ?? Date.now())), name);
  } catch (error) {
    notify({ text: describeFailure(error) });
  }
  packing.delete(email.blobId);
  changed();
}

function attachment(part) {
  const { name, file } = nameAttachment(part);
  const url = partUrl({ ...part, name: file });
  const drawing = findDrawing(part);
  const show = (event) => {
    if (!isMessage(part) && !canShow(part) && drawing !== "user") return;
    event.preventDefault();
    if (isMessage(part)) showMessage(part);
    else if (drawing === "user") importContacts(url, file);
    else showPart(part, { name, file });
  };
  const face = html`${hasThumbnail(part) ? html`<img src=${url} alt="" loading="lazy">` : icon(drawing)}
    <span class="name" dir="auto">${name}</span>
    <span class="size">${drawing === "user" ? t("attachment.import") : formatSize(part.size)}</span>`;
  // Telephones show a PDF only in a tab of its own.
  const viewerUrl = `${partUrl({ ...part, name: file }, "application/pdf")}&inline=true`;
  return html`<li class=${hasThumbnail(part) ? "photo" : nothing} data-kind=${drawing}>
    ${isPdf(part)
      ? html`<a href=${viewerUrl} target="_blank" rel="noopener" title=${name}>${face}</a>`
      : html`<a href=${url} download=${file} title=${name} @click=${show}>${face}</a>`}
    <a class="quiet" href=${url} download=${file} title=${t("attachment.save-one", { name })}>
      ${icon("download")}<span class="spoken">${t("attachment.save-one", { name })}</span>
    </a>
  </li>`;
}

/** Return the attachments of a message. They stand above its text, which may be long. */
export function attachments(email) {
  const parts = listAttachments(email);
  if (!parts.length) return nothing;
  loadSubjects(parts).catch(() => {});
  const isFolded = parts.length > SHOWN_MAX && !unfolded.has(email.blobId);
  const unfold = () => {
    unfolded.add(email.blobId);
    changed();
  };
  // Photos come first, but they must not push a document behind the fold.
  const [photos, others] = [parts.filter(hasThumbnail), parts.filter((part) => !hasThumbnail(part))];
  const ordered = [...(isFolded ? photos.slice(0, Math.max(0, SHOWN_MAX - others.length)) : photos), ...others];
  return html`<div class="attachment-area">
    ${parts.length > 1
      ? html`<p class="attachment-count" aria-hidden="true">${t("attachment.list", { count: parts.length })}</p>`
      : nothing}
    <ul class="attachments" aria-label=${t("attachment.list", { count: parts.length })}>
      ${(isFolded ? ordered.slice(0, SHOWN_MAX) : ordered).map(attachment)}
    </ul>
    ${isFolded
      ? html`<button type="button" class="named" @click=${unfold}>${t("attachment.show-all", { number: parts.length })}</button>`
      : nothing}
    ${parts.length > 1
      ? html`<button type="button" class="named" ?disabled=${packing.has(email.blobId)} @click=${() => saveAll(email, parts)}>
          ${icon("download")}${t("attachment.save-all")}
        </button>`
      : nothing}
  </div>`;
}
