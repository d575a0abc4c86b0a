// The guided steps for a person who leaves.

import { call, Refusal } from "./calls.js";
import { AddressPicker, checkbox, suggestAccounts } from "./controls.js";
import { consequences, openSteps } from "./guided-steps.js";
import { changed, findDomain, sentence, when } from "./page.js";
import { nameIdentifier } from "./profile-cards.js";
import { LEVELS, refuseOtherHolder } from "./profile-draft.js";
import { html, live } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";

const join = (names) => [...new Set(names)].join(", ");

class Leaving {
  /** What happens to new mail: "forward", "keep" or "refuse". */
  mail = "forward";
  leavesLists = true;
  passesLists = false;
  opensFolders = false;
  /** The primary address of the colleague who takes over, and whether that is a list. */
  successor = "";
  isSuccessorList = false;
  picker = new AddressPicker("successor", { suggest: (search) => suggestAccounts(search) });

  constructor(profile) {
    this.profile = profile;
    this.email = profile.account.email;
  }

  get lists() {
    return this.profile.lists.filter((one) => !one.is_elsewhere);
  }

  /** Whether the successor can get places in lists, and rights in folders. */
  get hasColleague() {
    return Boolean(this.successor) && !this.isSuccessorList && findDomain(this.successor) === findDomain(this.email);
  }

  mailStep() {
    const choose = (mail) => () => {
      this.mail = mail;
      changed();
    };
    const option = (mail) => html`<label class="choice"><input type="radio" name="mail" value=${mail}
      .checked=${live(this.mail === mail)} @change=${choose(mail)}><span>${t(`leave.mail-${mail}`)}</span></label>`;
    return html`<fieldset class="lines">
        <legend>${sentence("leave.mail", { email: this.email })}</legend>${["forward", "keep", "refuse"].map(option)}
      </fieldset>
      ${when(this.mail !== "refuse", () => this.picker.field(t("leave.successor"), { required: this.mail === "forward" }))}`;
  }

  async checkSuccessor() {
    const typed = this.mail === "refuse" ? "" : this.picker.text.trim();
    this.successor = "";
    if (!typed) return;
    const address = typed.includes("@") ? typed : `${typed}@${findDomain(this.email)}`;
    const { exists, deleted } = await call("exists", {}, { ids: [address] });
    // A suspended account forwards nothing to other servers.
    if (!exists || deleted) throw new Refusal(404, t("leave.no-successor", { email: address }));
    const { email } = await call("account", {}, { ids: [address] });
    if (email === this.email) throw new Refusal(409, t("leave.no-successor", { email }));
    this.successor = email;
    this.isSuccessorList = (await call("accounts", { search: email })).accounts.some((one) => one.email === email && one.is_list);
  }

  listStep() {
    const { successor: email, hasColleague } = this;
    if (this.mail === "refuse") return html`<p>${t("leave.deleted-lists")}</p>`;
    const mayPassLists = hasColleague && this.leavesLists && this.lists.length;
    const mayOpenFolders = hasColleague && this.profile.has_sharing;
    return html`${checkbox(t("leave.lists"), this, "leavesLists", "leaves-lists")}
      ${when(mayPassLists, () => checkbox(sentence("leave.pass-lists", { email }), this, "passesLists", "passes-lists"))}
      ${when(mayOpenFolders, () => checkbox(sentence("leave.open-folders", { email }), this, "opensFolders", "opens-folders"))}
      ${when(!this.profile.has_sharing, () => html`<p class="about">${t("shares.off")}</p>`)}`;
  }

  listChanges() {
    const { profile, successor, hasColleague } = this;
    const granted = new Set(
      profile.shares
        .filter((one) => one.identifier === successor && !one.negative && one.rights.includes("r"))
        .map((one) => one.mailbox),
    );
    return {
      version: profile.version,
      status: "suspended",
      ...(this.mail === "forward" ? { targets: [successor], keep_copy: true } : { targets: [] }),
      ...(this.leavesLists && {
        left_lists: this.lists.map((one) => one.email),
        left_groups: profile.groups,
        received_shares: profile.received_shares
          .filter((one) => !one.negative)
          .map(({ owner, mailbox }) => ({ owner, mailbox, rights: null })),
        ...(hasColleague && this.passesLists && { successor }),
      }),
      ...(hasColleague &&
        this.opensFolders && {
          shares: profile.mailboxes
            .filter((one) => !granted.has(one))
            .map((mailbox) => ({ identifier: successor, mailbox, rights: LEVELS.read })),
        }),
    };
  }

  summary() {
    const { profile, successor: email } = this;
    const readers = join(profile.shares.filter((one) => !one.negative).map((one) => nameIdentifier(one.identifier)));
    const warn = (key, isList) => {
      const lists = join(profile.lists.filter((one) => one.is_list === isList && one.targets === 1).map((one) => one.email));
      return lists && ["junk", sentence(key, { lists })];
    };
    // Those who have left earlier may forward their mail to this person.
    const warnings = [warn("leave.last-member", true), warn("leave.last-target", false)];
    if (this.mail === "refuse") {
      return consequences([
        ["key", t("leave.signed-out")],
        ["trash", t("leave.deleted")],
        ["list", t("leave.deleted-lists")],
        ...warnings,
      ]);
    }
    const changes = this.listChanges();
    const left = join([...(changes.left_lists ?? []), ...(changes.left_groups ?? [])]);
    const staying = join(
      [...profile.lists.map((one) => one.email), ...profile.groups].filter((one) => !left.split(", ").includes(one)),
    );
    const owners = join((changes.received_shares ?? []).map((one) => one.owner));
    const ended = join((profile.forward?.targets ?? []).filter((one) => !changes.targets.includes(one)));
    return consequences([
      ["key", t("leave.signed-out")],
      this.mail === "forward" ? ["forward", sentence("leave.forwarded", { email })] : ["inbox", t("leave.kept")],
      ["filter", t("leave.filters")],
      ended && ["forward", sentence("leave.forward-ends", { targets: ended })],
      ["reply", t("absence.suspended")],
      left && ["list", sentence("leave.left", { lists: left })],
      changes.successor && ["list", sentence("leave.passed", { email, lists: join(changes.left_lists) })],
      ...(this.leavesLists && !changes.successor ? warnings : []),
      staying && ["list", sentence("leave.stays", { lists: staying })],
      owners && ["folder", sentence("leave.folders-end", { owners })],
      ["archive", changes.shares ? sentence("leave.opened", { email }) : t("leave.mail-stays")],
      readers && profile.has_sharing && ["people", sentence("leave.readers", { readers })],
    ]);
  }

  /** Return the profile afterwards. */
  async finish() {
    const ids = [this.email];
    if (this.mail !== "refuse") return call("change", {}, { ids, body: this.listChanges() });
    await refuseOtherHolder(this.profile.account);
    return { ...this.profile, account: await call("remove", {}, { ids }) };
  }
}

/** `onDone` gets the new profile and the news. */
export function openLeaving(profile, { onDone, onCancel }) {
  const leaving = new Leaving(profile);
  openSteps({
    title: t("leave.heading", { name: profile.name || leaving.email }),
    steps: [
      { title: t("step.mail"), view: () => leaving.mailStep(), check: () => leaving.checkSuccessor() },
      { title: t("step.lists"), view: () => leaving.listStep() },
      { title: t("step.summary"), view: () => leaving.summary() },
    ],
    label: t("leave.do"),
    finish: async () => onDone(await leaving.finish(), t(leaving.mail === "refuse" ? "account.deleted" : "leave.done", leaving)),
    onCancel,
  });
}
