// Leaving mailing lists and newsletters: by one click (RFC 8058), else by the page or address that they name (RFC 2369).

import { ask } from "../jmap/connection.js";
import { html, nothing } from "../templates.js";
import { notify } from "../notices.js";
import { t } from "../texts/texts.js";
import { sendChange } from "../unfinished-work.js";
import { actOnce } from "./gestures.js";

const ONE_CLICK = /^\s*List-Unsubscribe=One-Click\s*$/i;

/** Return where one can unsubscribe from what an Email belongs to: a page, else an address to write to. */
function findTarget(email) {
  const targets = email["header:List-Unsubscribe:asURLs"] ?? [];
  return targets.find((one) => /^https?:/i.test(one)) ?? targets.find((one) => /^mailto:/i.test(one));
}

/** Have the server leave the list: a page may not send requests to strangers. */
async function unsubscribe(email, target) {
  let isDone = false;
  try {
    const body = JSON.stringify({ emailId: email.id });
    isDone = (await sendChange(body, (keepalive) => ask("/webmail/unsubscribe", { method: "POST", body, keepalive }))).ok;
  } catch {
    // The notice says it.
  }
  if (isDone) notify({ text: t("unsubscribe.done") });
  else notify({ text: t("unsubscribe.failed"), label: t("unsubscribe.page"), act: () => open(target, "_blank", "noopener") });
}

/** Return a button or link by which the user leaves the list that an Email came from. */
export function unsubscribeLink(email) {
  const target = findTarget(email);
  if (!target) return nothing;
  if (target.startsWith("https:") && ONE_CLICK.test(email["header:List-Unsubscribe-Post:asText"] ?? "")) {
    return html`<button type="button" class="unsubscribe" title=${target} @click=${actOnce(() => unsubscribe(email, target))}>
      ${t("unsubscribe.do")}
    </button>`;
  }
  return html`<a class="unsubscribe" href=${target} title=${target} target="_blank" rel="noopener noreferrer">
    ${t("unsubscribe.do")}
  </a>`;
}
