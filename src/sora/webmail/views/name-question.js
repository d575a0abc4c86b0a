// Asks a new user once for the name that recipients see. It is a line of the editor, and never stands in the way.

import { accountId, changeObjects } from "../jmap/connection.js";
import { html, nothing } from "../templates.js";
import { describeFailure } from "../mail/changes.js";
import { listIdentities, loadIdentities } from "../mail/identities.js";
import { changed } from "../store.js";
import { t } from "../texts/texts.js";
import { awaitUpload, touchDraft } from "../writing/saving.js";
import { icon } from "./icons.js";

/** The ids of the accounts that were asked in this browser. */
const ASKED = "name-asked";

/** The draft that shows the question. */
let askingDraft = null;

function isAsking(draft) {
  const [identity] = listIdentities();
  if (identity?.id !== draft.identityId) return false;
  if (!identity.name && !listAsked().includes(accountId())) {
    askingDraft = draft;
    // An editor that is opened and closed again has asked nothing.
    if (draft.version > 0) rememberQuestion();
  }
  return askingDraft === draft;
}

function listAsked() {
  return localStorage.getItem(ASKED)?.split(" ") ?? [];
}

function rememberQuestion() {
  localStorage.setItem(ASKED, [...new Set([...listAsked(), accountId()])].join(" "));
}

async function saveName(draft, name) {
  // The further addresses of the account get the name, too, unless they have one of their own.
  const [first] = listIdentities();
  const isAlias = (one) => !one.mayDelete && !one.ownerAccountId;
  const alike = listIdentities().filter((one) => one === first || (isAlias(one) && one.name === first.name));
  try {
    await changeObjects(["Identity/set", { update: Object.fromEntries(alike.map(({ id }) => [id, { name }])) }]);
    // The name is saved, even if it cannot be read again.
    await loadIdentities().catch(() => alike.forEach((one) => (one.name = name)));
    draft.refusal = null;
    touchDraft(draft);
  } catch (error) {
    draft.refusal = { text: describeFailure(error) };
    changed();
  }
}

/** Return the question, if the user writes without a name for the first time. */
export function nameQuestion(draft) {
  if (!isAsking(draft)) return nothing;
  const decline = () => {
    rememberQuestion();
    askingDraft = null;
    changed();
  };
  // "Send" takes the focus from the field, and then waits until the name is saved.
  const save = (event) => awaitUpload(draft, saveName(draft, event.target.value.trim()));
  return html`<div class="name-question">
    <label for="write-name">${t("write.name-question")}</label>
    <input id="write-name" dir="auto" autocomplete="name" placeholder=${t("write.name-example")} @change=${save}>
    <button type="button" class="quiet" title=${t("write.name-later")} @click=${decline}>
      ${icon("close")}<span class="spoken">${t("write.name-later")}</span>
    </button>
  </div>`;
}
