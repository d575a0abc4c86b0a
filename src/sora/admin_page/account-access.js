// The second factors, app passwords and sign-ins of an account. Its buttons act at once.

import { call, Refusal } from "./calls.js";
import { card, item, itemList, rowButton } from "./controls.js";
import { askToConfirm, mayChange, when } from "./page.js";
import { html } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";
import { mediumDate } from "./webmail/times.js";

const BROWSERS = [
  ["Edg", "Edge"],
  ["Firefox", "Firefox"],
  ["Chrome", "Chrome"],
  ["Safari", "Safari"],
];

const describeUse = (moment) => (moment ? t("access.used", { date: mediumDate(moment) }) : t("access.unused"));
const nameClient = (client) => BROWSERS.find(([word]) => client.includes(`${word}/`))?.[1] ?? (client || t("access.unknown"));

export class AccountAccess {
  factors = [];
  credentials = [];
  connections = [];
  isFromDirectory = false;

  /** `act` makes the listener of a button from what it does. */
  constructor({ account, sessions }, act) {
    Object.assign(this, { email: account.email, sessions, act });
  }

  async load() {
    const { email } = this;
    // Connections are known only while the processes that serve mail answer.
    const tolerate = (error) => (error instanceof Refusal ? { connections: null } : Promise.reject(error));
    const [{ factors }, passwords, { connections }] = await Promise.all([
      call("factors", {}, { ids: [email] }),
      call("passwords", {}, { ids: [email] }),
      call("connections", { email }).catch(tolerate),
    ]);
    Object.assign(this, {
      factors,
      connections,
      credentials: passwords.credentials,
      isFromDirectory: passwords.has_directory_password,
    });
  }

  async resetFactors() {
    if (!(await askToConfirm(t("access.reset-ask", { email: this.email }), t("access.reset"), t("access.reset-about"))))
      return "";
    await call("resetFactors", {}, { ids: [this.email] });
    Object.assign(this, { factors: [], sessions: [], connections: [] });
    return t("access.reset-done");
  }

  async revoke(credential) {
    if (!(await askToConfirm(t("access.revoke-ask", { name: credential.name }), t("access.revoke")))) return "";
    await call("revoke", {}, { ids: [this.email, credential.id] });
    this.credentials = this.credentials.filter((one) => one !== credential);
    return t("done");
  }

  async signOut() {
    await call("disconnect", {}, { body: { email: this.email } });
    Object.assign(this, { sessions: [], connections: [] });
    return t("access.signed-out");
  }

  view() {
    const button = (id, text, work) =>
      when(mayChange(), () => html`<button type="button" id=${id} class="outlined" @click=${this.act(work)}>${text}</button>`);
    const factors = this.factors.map((one) =>
      item(one.kind === "totp" ? t("factor.app") : one.name || t("factor.passkey"), describeUse(one.last_used)),
    );
    const passwords = this.credentials.map((one) =>
      one.kind === "main"
        ? item(t("password"), describeUse(one.last_used))
        : item(
            t("access.app-password", one),
            describeUse(one.last_used),
            rowButton(
              t("access.revoke"),
              one.name,
              this.act(() => this.revoke(one)),
            ),
          ),
    );
    const programs = Map.groupBy(this.connections ?? [], (one) => `${one.protocol.toUpperCase()} ${one.peer}`);
    const signIns = [
      ...this.sessions.map((one) =>
        item(
          nameClient(one.client),
          [one.peer, t("access.since", { date: mediumDate(one.created_at) })].filter(Boolean).join(" · "),
        ),
      ),
      ...[...programs.values()].map((all) =>
        item(all[0].protocol.toUpperCase(), `${all[0].peer} · ${t("connections", { count: all.length })}`),
      ),
    ];
    return card(
      t("access.title"),
      html`
      ${itemList(passwords, t("join.no-password"))}
      <h3 class="part">${t("factor.title")}</h3>
      ${itemList(factors, t("access.no-factor"))}
      ${when(factors.length, () => button("reset-factors", t("access.reset"), () => this.resetFactors()))}
      <h3 class="part">${t("access.sign-ins")}</h3>
      ${itemList(signIns, this.connections ? t("access.none") : "")}
      ${button("disconnect", t("access.sign-out"), () => this.signOut())}`,
      "access",
    );
  }
}
