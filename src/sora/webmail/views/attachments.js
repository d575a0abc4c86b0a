// The attachments of a message.

import { listContentIds } from "../content/content-ids.js";
import { html, nothing } from "../lit.js";
import { listFiles, listShownParts, loadAttachedEmail, partUrl } from "../mail/emails.js";
import { t } from "../texts/texts.js";
import { formatSize, fullDate } from "../times.js";
import { canShow, isPicture, showPart } from "./attachment-viewer.js";
import { dialog, openDialog } from "./dialog.js";
import { icon } from "./icons.js";
import { messageContent } from "./message-content.js";

const THUMBNAIL_MAX = 10_000_000; // octets of a picture that is shown small

/** Return the parts that are not already shown within the text. @param {import("../jmap/types.js").Email} email */
function listAttachments(email) {
  const shown = listShownParts(email);
  const cids = listContentIds(shown.map((part) => email.bodyValues?.[part.partId]?.value ?? "").join(" "));
  const pictures = new Set(shown.filter(isPicture).map((part) => part.blobId));
  return listFiles(email).filter(
    (part) =>
      !(isPicture(part) && (cids.has(part.cid) || pictures.has(part.blobId))) && !(part.type === "text/calendar" && !part.name),
  );
}

function isMessage(part) {
  return /^message\/(rfc822|global)$/.test(part.type) || /\.eml$/i.test(part.name ?? "");
}

/** Show an attached message in a dialog; its source if it cannot be read as a message. */
async function showMessage(part) {
  const email = await loadAttachedEmail(part).catch(() => null);
  if (!email) {
    await showPart(part);
    return;
  }
  const row = (key, text) => (text ? html`<dt>${t(key)}</dt><dd><bdi>${text}</bdi></dd>` : nothing);
  const people = (list) => list?.map((one) => (one.name ? `${one.name} <${one.email}>` : one.email)).join(", ");
  const content = () => html`<div class="viewer attached">
      <dl class="details">
        ${row("message.from", people(email.from))} ${row("message.to", people(email.to))} ${row("message.cc", people(email.cc))}
        ${row("message.date", email.sentAt && fullDate(email.sentAt))}
      </dl>
      ${messageContent(email)} ${attachments(email)}
    </div>
    <p class="buttons">
      <a class="named" href=${partUrl(part)} download=${part.name || "message.eml"}>${t("attachment.save")}</a>
    </p>`;
  openDialog(() => dialog(email.subject || t("no-subject"), content()));
}

function attachment(part) {
  const name = part.name || t("attachment.unnamed");
  const show = (event) => {
    if (!isMessage(part) && !canShow(part)) return;
    event.preventDefault();
    (isMessage(part) ? showMessage : showPart)(part);
  };
  return html`<li>
    <a href=${partUrl(part)} download=${name} title=${name} @click=${show}>
      ${isPicture(part) && part.size <= THUMBNAIL_MAX ? html`<img src=${partUrl(part)} alt="" loading="lazy">` : icon("file")}
      <span class="name" dir="auto">${name}</span>
      <span class="size">${formatSize(part.size)}</span>
    </a>
  </li>`;
}

export function attachments(email) {
  const parts = listAttachments(email);
  if (!parts.length) return nothing;
  return html`<ul class="attachments" aria-label=${t("attachment.list", { count: parts.length })}>
    ${parts.map(attachment)}
  </ul>`;
}
