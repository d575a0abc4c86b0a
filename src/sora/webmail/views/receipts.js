// Asks whether a sender gets the read receipt that a message requests (RFC 8098). None is sent without the user's click.

import { call, MethodError, offers } from "../jmap/connection.js";
import { changeEmails, describeFailure } from "../mail/changes.js";
import { RECEIPT_FIELD, RECEIPT_OPTIONS_FIELD } from "../mail/emails.js";
import { findIdentityFor, isOwnAddress, listIdentities } from "../mail/identities.js";
import { isOfOthers } from "../mail/mailboxes.js";
import { notify } from "../notices.js";
import { changed, state } from "../store.js";
import { html, nothing } from "../templates.js";
import { t } from "../texts/texts.js";
import { describeFollowUp } from "../writing/sending.js";
import { icon } from "./icons.js";

/** The keyword that tells all mail programs not to ask again (RFC 3503). */
const DECIDED = "$mdnsent";
const DISPOSITION = { actionMode: "manual-action", sendingMode: "mdn-sent-manually", type: "displayed" };

/** The ids of the Emails whose receipt is being sent. */
const sending = new Set();

async function sendReceipt(email) {
  sending.add(email.id);
  changed();
  const subject = email.subject || t("no-subject");
  const receipt = {
    forEmailId: email.id,
    subject: t("receipt.subject", { subject }),
    textBody: t("receipt.text", { subject }),
    disposition: DISPOSITION,
  };
  const onSuccessUpdateEmail = { "#receipt": { [`keywords/${DECIDED}`]: true } };
  try {
    const identityId = findIdentityFor(email).id;
    const [answer] = await call(["MDN/send", { identityId, send: { receipt }, onSuccessUpdateEmail }]);
    const refused = answer.notSent?.receipt;
    if (refused && refused.type !== "mdnAlreadySent") throw new MethodError(refused.type, refused.description);
    email.keywords = { ...email.keywords, [DECIDED]: true };
    const remark = describeFollowUp("write.not-noted", answer.followUpError);
    notify({ text: `${t("receipt.sent")} ${remark}`.trim(), isLasting: Boolean(remark) });
  } catch (error) {
    notify({ text: t("write.not-sent", { reason: describeFailure(error) }) });
  }
  sending.delete(email.id);
  changed();
}

/** Whether a message may get a receipt: it is none itself, and requires no option, such as a signature (RFC 8098 2). */
export function allowsReceipt(email) {
  const isReceipt = email.attachments?.some(({ type }) => /^message\/(global-)?disposition-notification$/.test(type));
  return !isReceipt && !/=\s*required\s*,/i.test(email[RECEIPT_OPTIONS_FIELD] ?? "");
}

/** Return the question, if a message that the user has received asks for a receipt. */
export function receiptQuestion(email) {
  const askers = email[RECEIPT_FIELD] ?? [];
  if (!askers.length || email.keywords[DECIDED] || email.keywords.$draft || !offers("mdn")) return nothing;
  const roles = Object.keys(email.mailboxIds).map((id) => state.mailboxes.get(id)?.role);
  const isReceived = !isOfOthers(email) && !email.from?.some(isOwnAddress);
  // A receipt would tell the sender of spam that the address is read.
  if (!isReceived || roles.includes("junk") || !allowsReceipt(email) || !listIdentities().length) return nothing;
  const ignore = () => changeEmails([email.id], { keywords: { [DECIDED]: true } });
  return html`<p class="hint receipt">
    ${icon("read")}<span>${t("receipt.asked", { address: askers.map((one) => one.email).join(", ") })}</span>
    <button type="button" class="named" ?disabled=${sending.has(email.id)} @click=${() => sendReceipt(email)}>
      ${t("receipt.send")}
    </button>
    <button type="button" class="named" @click=${ignore}>${t("receipt.ignore")}</button>
  </p>`;
}
