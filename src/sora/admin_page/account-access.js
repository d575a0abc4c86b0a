// Who can get into an account, and where its mail goes. Its buttons act at once.

import { call, takeWarnings } from "./calls.js";
import { card, item, itemList, rowButton } from "./controls.js";
import { askToConfirm, isSelf, mayChange, mayDiscard, when } from "./page.js";
import { showPassword } from "./secrets.js";
import { describeEntry, drawDetails, groupByDirection, listSome } from "./webmail/settings/access-entries.js";
import { html } from "./webmail/templates.js";
import { locale, t } from "./webmail/texts/texts.js";

/** The kinds of the card for signing in. The other card has the rest. */
const PASSWORDS = ["password", "app_password", "directory_link"];
const SIGN_INS = ["session", "connection"];
const SIGN_IN_KINDS = [...PASSWORDS, "second_factor", ...SIGN_INS];
/** The kinds that the page's form shows too, so that it must be read again when one ends. */
const FORM_KINDS = ["share", "sender", "forward", "automatic_reply"];

/** Return an entry of the HTTP API with the names that the webmail has for its fields. */
const readEntry = (one) => ({
  ...one,
  isOn: one.is_on,
  mayEnd: one.can_end,
  createdAt: one.made_by ? null : one.created_at,
  lastUsedAt: one.last_used,
  startsAt: one.starts_at,
  expiresAt: one.expires_at,
});

const isMakerUnknown = (entry) => entry.traits.includes("unknown_maker");
/** Return the name of an entry of the kind "credential", whose first trait says what it is. */
const nameCredential = ({ traits, name }) => `${t(`entry.${traits[0]}`)} ${name}`;

function nameEntry(entry) {
  if (entry.kind !== "credential") return describeEntry(entry).title;
  return `${t(isMakerUnknown(entry) ? "entry.unknown-maker" : "entry.credential")}: ${nameCredential(entry)}`;
}

function describeAuthor(key, author) {
  if (!author) return "";
  const date = new Date(author.at).toLocaleString(locale, { dateStyle: "medium", timeStyle: "short" });
  return t(key, { date, name: [author.name, author.key && `${t("entry.api_key")} ${author.key}`].filter(Boolean).join(", ") });
}

function drawAllDetails(entry) {
  const authors = [describeAuthor("entry.made-by", entry.made_by), describeAuthor("entry.changed-by", entry.changed_by)];
  const parts = [...authors, drawDetails(entry)].filter(Boolean);
  return parts.length ? parts.map((part, at) => html`${at ? " · " : ""}${part}`) : "";
}

const entryRow = (entry, ...buttons) => item(nameEntry(entry), drawAllDetails(entry), ...buttons);

/** Return what ends with an entry, or else its details. */
function explainEnd(entry) {
  if (entry.kind === "sender" && entry.traits.includes("member")) return t("entry.ends-membership");
  return entry.kind === "script" ? t("entry.ends-rules") : html`<p>${drawAllDetails(entry)}</p>`;
}

/** Return what the result of securing must say first. `count` also has the credentials that the user may not see. */
function warnOfCredentials(entries, count) {
  const [own, unknown] = [entries.filter((one) => !isMakerUnknown(one)), entries.filter(isMakerUnknown)];
  return [
    own.length ? t("secure.left", { names: listSome(own.map(nameCredential)) }) : count > 0 && t("secure.left-hidden"),
    unknown.length > 0 && `${t("entry.unknown-maker")}: ${listSome(unknown.map(nameCredential))}.`,
  ];
}

export class AccountAccess {
  entries = [];
  hasAllConnections = false;

  /** `act` makes the listener of a button from what it does. `reload` reads the whole account again. */
  constructor({ account }, act, reload) {
    Object.assign(this, { email: account.email, act, reload });
  }

  async load() {
    const answer = await call("access", {}, { ids: [this.email] });
    Object.assign(this, { entries: answer.entries.map(readEntry), hasAllConnections: answer.has_all_connections });
  }

  select(...kinds) {
    return this.entries.filter((one) => kinds.includes(one.kind));
  }

  get isFromDirectory() {
    return this.entries.some((one) => one.traits.includes("checks_password"));
  }

  /** The sentence that names the app passwords, which outlast a new password and a sign-out; empty without any. */
  get lastingPasswords() {
    const names = this.select("app_password").map((one) => one.name);
    return names.length ? t("access.passwords-stay", { names: listSome(names) }) : "";
  }

  /** Connections close a moment after the call, so a new reading could still show them. */
  forget(...kinds) {
    this.entries = this.entries.filter((one) => !kinds.includes(one.kind));
  }

  forgetConnections(protocol) {
    this.entries = this.entries.filter((one) => one.kind !== "connection" || !one.traits.includes(protocol));
  }

  async resetFactors() {
    if (!(await askToConfirm(t("access.reset-ask", { email: this.email }), t("access.reset"), t("access.reset-about"))))
      return "";
    await call("resetFactors", {}, { ids: [this.email] });
    this.forget("second_factor", ...SIGN_INS);
    return `${t("access.reset-done")} ${this.lastingPasswords}`;
  }

  /** End entries of one kind. */
  async endEntries(entries) {
    await call("endAccess", {}, { ids: [this.email], body: { kind: entries[0].kind, ids: entries.map((one) => one.id) } });
    await (entries.some((one) => FORM_KINDS.includes(one.kind)) ? this.reload() : this.load());
    this.entries = this.entries.filter((one) => !entries.some(({ kind, id }) => kind === "connection" && id === one.id));
    return [t("done"), ...takeWarnings()].join(" ");
  }

  async end(entry) {
    if (FORM_KINDS.includes(entry.kind) && !(await mayDiscard())) return "";
    const isConfirmed =
      entry.kind === "app_password"
        ? await askToConfirm(t("access.revoke-ask", entry), t("access.revoke"))
        : await askToConfirm(t("entry.end-ask", { title: nameEntry(entry) }), t("entry.end"), explainEnd(entry));
    return isConfirmed ? this.endEntries([entry]) : "";
  }

  async revokeAll() {
    const passwords = this.select("app_password");
    const question = t("access.revoke-ask", { name: listSome(passwords.map((one) => one.name)) });
    return (await askToConfirm(question, t("access.revoke"))) ? this.endEntries(passwords) : "";
  }

  async signOut() {
    await call("disconnect", {}, { body: { email: this.email } });
    this.forget(...SIGN_INS, "push");
    return `${t("access.signed-out")} ${this.lastingPasswords}`;
  }

  async secure() {
    if (!(await mayDiscard())) return "";
    await this.load();
    const part = (key, entries) => when(entries.length, () => html`<h3 class="part">${t(key)}</h3>${itemList(entries.map((one) => entryRow(one)))}`);
    const ending = this.entries.filter((one) => one.securing === "ends" && (one.isOn || one.kind === "password"));
    const [credentials, ticked] = [this.select("credential"), new Set()];
    const choice = (one) => html`<li><label class="choice">
      <input type="checkbox" @change=${(event) => ticked[event.target.checked ? "add" : "delete"](one.id)}>
      <span class="what"><bdi>${nameEntry(one)}</bdi><span class="about">${drawAllDetails(one)}</span></span></label></li>`;
    const staying = this.entries.filter((one) => one.securing === "review" && one.kind !== "credential");
    const content = html`<p>${t("secure.about")}</p>
      ${when(credentials.length, () => html`<h3 class="part">${t("secure.credentials")}</h3>${itemList(credentials.map(choice))}`)}
      ${part("secure.ends", ending)}${part("secure.review", staying)}`;
    if (!(await askToConfirm(t("secure.ask", { email: this.email }), t("secure.do"), content))) return "";
    const done = await call("secure", {}, { ids: [this.email], body: { credentials: [...ticked] } });
    const { ended, to_review: reviewed, stopped_mail: stopped, credentials_left: count } = done;
    // A password that is still shown has ended too.
    showPassword(this.email);
    // One that cannot be ended is named with those that were not ticked.
    const left = reviewed.filter((one) => one.kind === "credential");
    takeWarnings();
    await this.reload();
    const rest = new Set(reviewed.filter((one) => one.kind !== "credential").map((one) => nameEntry(readEntry(one))));
    const notes = [
      ...warnOfCredentials(left, count),
      t("secure.done"),
      ended.some((one) => one.kind === "script") && t("secure.filters-off"),
      stopped > 0 && t("secure.mail-stays"),
      rest.size > 0 && `${t("secure.review")}: ${listSome([...rest])}.`,
    ];
    return notes.filter(Boolean).join(" ");
  }

  button(id, text, work) {
    return when(mayChange(), () => html`<button type="button" id=${id} class="outlined" @click=${this.act(work)}>${text}</button>`);
  }

  /** Return the sentence on the app passwords that go on, with the button that revokes them. */
  lastingPasswordsNote(id) {
    return when(
      this.lastingPasswords,
      () => html`<p class="about">${this.lastingPasswords}</p>${this.button(id, t("access.revoke-all"), () => this.revokeAll())}`,
    );
  }

  rows(entries) {
    return entries.map((one) => {
      if (one.kind === "administration")
        return entryRow(one, html`<a href="#/audit/${encodeURIComponent(this.email)}">${t("section.audit")}</a>`);
      if (!one.can_end || !one.isOn || (one.kind === "password" && isSelf(this.email))) return entryRow(one);
      const [text, subject] = one.kind === "app_password" ? [t("access.revoke"), one.name] : [t("entry.end"), nameEntry(one)];
      return entryRow(one, rowButton(text, subject, this.act(() => this.end(one))));
    });
  }

  signInCard() {
    const factors = this.select("second_factor");
    return card(
      t("access.title"),
      html`
      ${itemList(this.rows(this.select(...PASSWORDS)), t("join.no-password"))}
      <h3 class="part">${t("factor.title")}</h3>
      ${itemList(this.rows(factors), t("access.no-factor"))}
      ${when(factors.length, () => this.button("reset-factors", t("access.reset"), () => this.resetFactors()))}
      <h3 class="part">${t("access.sign-ins")}</h3>
      ${itemList(this.rows(this.select(...SIGN_INS)), this.hasAllConnections ? t("access.none") : "")}
      ${when(!this.hasAllConnections, () => html`<p class="about">${t("entry.incomplete")}</p>`)}
      ${this.button("disconnect", t("access.sign-out"), () => this.signOut())}
      ${this.lastingPasswordsNote("revoke-all")}`,
      "access",
    );
  }

  /** `signsIn`: the account is that of a person. */
  waysCard(signsIn) {
    const groups = groupByDirection(this.entries.filter((one) => !SIGN_IN_KINDS.includes(one.kind)));
    return card(
      t("entry.title"),
      html`
      ${groups.map(([heading, entries]) => html`<h3 class="part">${heading}</h3>${itemList(this.rows(entries))}`)}
      ${when(!groups.length, () => html`<p class="about">${t("entry.none")}</p>`)}
      ${when(signsIn && !isSelf(this.email), () => this.button("secure", t("secure.do"), () => this.secure()))}`,
      "ways",
    );
  }
}
