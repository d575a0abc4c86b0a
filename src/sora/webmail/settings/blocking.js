// Blocked senders, whose new mail goes to spam. They stand before the rules in the same script.

import { describeFailure } from "../mail/changes.js";
import { mailboxPath } from "../mail/mailboxes.js";
import { notify } from "../notices.js";
import { go } from "../routes.js";
import { t } from "../texts/texts.js";
import { provideRole } from "../writing/saving.js";
import { planFirstScript, readScripts, storeRules } from "./scripts.js";

/** Return scripts whose list of blocked senders has an address, or no longer. @param {import("./scripts.js").Scripts} scripts */
export async function setBlocked(scripts, address, isBlocked) {
  const junk = await provideRole("junk");
  const others = scripts.blocked.senders.filter((one) => one !== address);
  const senders = isBlocked ? [...others, address].sort() : others;
  return { ...scripts, blocked: { senders, mailbox: { id: junk.id, name: mailboxPath(junk) } } };
}

/** Block the sender of a message, or no longer, and tell the user. */
export async function blockSender(written, isBlocked = true) {
  const address = written.toLowerCase();
  try {
    const scripts = await readScripts();
    const { also, activates } = scripts.own ? { also: scripts.also, activates: scripts.own.isActive } : planFirstScript(scripts);
    // The block would have no effect, or would replace what another program has written.
    if (!activates || scripts.isChanged) {
      const act = () => go({ page: "settings", query: "filters" });
      notify({ text: t("blocking.impossible"), label: t("settings.filters"), act, isLasting: true });
      return;
    }
    await storeRules(await setBlocked(scripts, address, isBlocked), scripts.rules, also, true);
    const undo = isBlocked ? { label: t("action.undo"), act: () => blockSender(address, false) } : {};
    notify({ text: t(isBlocked ? "blocking.done" : "blocking.ended", { address }), ...undo });
  } catch (error) {
    notify({ text: describeFailure(error) });
  }
}
