// What the clients of an account do, and what support can do about them. Its controls act at once.

import { call, takeWarnings } from "./calls.js";
import { card, item, itemList } from "./controls.js";
import { askToConfirm, dialog, mayChange, openDialog, when } from "./page.js";
import { html, live } from "./webmail/templates.js";
import { locale, t } from "./webmail/texts/texts.js";
import { formatSize } from "./webmail/times.js";

const PROTOCOLS = { imap: "IMAP", pop3: "POP3", managesieve: "ManageSieve", http: "HTTP", smtp: "SMTP" };
const DEBUG_SECONDS = 3_600;
const SHOWN_MAX = 50; // connections, and commands

/**
 * @typedef {{recent_commands: number, commands: number, refusals: number, bodies: number, received: number, sent: number,
 *   last_refusal: string, client: string, tls: string}} Tally
 * @typedef {{email: string, protocol: string, peer: string, session: string, tally: Tally | null}} Connection
 * @typedef {{at: string, protocol: string, session: string, peer: string, client: string, command: string,
 *   subject: string, status: string, is_last: boolean}} Command
 * @typedef {{until: string | null, commands: Command[], missing_nodes: string[], is_in_other_cell?: boolean}} Debug
 * @typedef {{email: string, select: (kind: string) => {id: string}[], load: () => Promise<void>,
 *   forgetConnections: (protocol: string) => void}} Access
 */

const formatTime = (/** @type {string} */ moment) => new Date(moment).toLocaleTimeString(locale);
const joinParts = (/** @type {unknown[]} */ ...parts) => parts.filter(Boolean).join(" · ");

/** @param {Connection} connection @param {string} [account] */
function connectionRow({ protocol, peer, session: name, tally }, account) {
  const [title, session] = [joinParts(account, protocol.toUpperCase(), tally?.client, peer), name === "ended" ? t("activity.ended") : name];
  if (!tally) return item(title, session);
  const counts = t("activity.counts", { ...tally, received: formatSize(tally.received), sent: formatSize(tally.sent) });
  return item(title, joinParts(session, tally.tls && `TLS ${tally.tls}`, counts, tally.refusals && t("activity.refused", tally)));
}

/** @param {Command} one */
const commandRow = ({ at, protocol, session, peer, client, command, subject, status, is_last }) =>
  item(`${command} ${subject}`, joinParts(formatTime(at), protocol.toUpperCase(), client, peer, session, status, is_last && t("activity.left-out")));

/** Show the clients of all accounts whose commands have taken the most time in the last minute. */
export async function openBusiest() {
  const { connections, complete } = await call("connections", { busiest: true, limit: SHOWN_MAX });
  const rows = connections.map((/** @type {Connection} */ one) => connectionRow(one, one.email));
  const content = html`<div id="busiest">${itemList(rows, t("access.none"))}</div>
    ${when(!complete, () => html`<p class="about">${t("entry.incomplete")}</p>`)}`;
  openDialog(() => dialog(t("activity.busiest"), content, { kind: "guide" }));
}

export class ClientActivity {
  /** Null: not looked for. @type {Connection[] | null} */
  connections = null;
  isComplete = true;
  showsOnlyRefused = false;
  /** @type {Debug} */
  debug = { until: null, commands: [], missing_nodes: [] };

  /**
   * `act` makes the listener of a button from what it does.
   * @param {Access} access @param {(work: () => unknown) => (event: Event) => unknown} act @param {() => unknown} onTidy
   */
  constructor(access, act, onTidy) {
    this.access = access;
    this.ids = [access.email];
    this.act = act;
    this.onTidy = onTidy;
  }

  async load() {
    const [listing, debug] = await Promise.all([
      call("connections", { email: this.access.email, busiest: true, limit: SHOWN_MAX }),
      call("debug", { refused: this.showsOnlyRefused || null }, { ids: this.ids }),
    ]);
    const isComplete = listing.complete && !debug.missing_nodes.length && !debug.is_in_other_cell;
    Object.assign(this, { connections: listing.connections, isComplete, debug });
  }

  async switchDebug() {
    const { ids } = this;
    await (this.debug.until ? call("endDebug", {}, { ids }) : call("startDebug", {}, { ids, body: { seconds: DEBUG_SECONDS } }));
    await this.load();
  }

  /** @param {string} name @param {string} title @param {boolean} isOn */
  async switchProtocol(name, title, isOn) {
    const question = t("activity.off-ask", { protocol: title, email: this.access.email });
    if (isOn && !(await askToConfirm(question, t("activity.off"), t("activity.off-about")))) return "";
    await call("updateAccount", {}, { ids: this.ids, body: { [isOn ? "without_protocols" : "with_protocols"]: [name] } });
    await this.access.load();
    if (isOn) {
      // They close a moment after the call.
      this.access.forgetConnections(name);
      this.connections &&= this.connections.filter((one) => one.protocol.replace("_proxy", "") !== name);
    }
    return [t("done"), ...takeWarnings()].join(" ");
  }

  /** @param {string} id @param {string} text @param {() => unknown} work */
  button = (id, text, work) => html`<button type="button" id=${id} class="outlined" @click=${this.act(work)}>${text}</button>`;

  protocolChoices() {
    const off = this.access.select("protocol").map((one) => one.id);
    return Object.entries(PROTOCOLS).map(([name, protocol]) => {
      const [title, isOn] = [name === "http" ? t("activity.http") : protocol, !off.includes(name)];
      return html`<label class="choice"><input type="checkbox" id="protocol-${name}" ?disabled=${!mayChange()} .checked=${live(isOn)}
        @change=${this.act(() => this.switchProtocol(name, title, isOn))}><span>${title}</span></label>`;
    });
  }

  /** @param {Connection[]} connections */
  details(connections) {
    const { until, commands } = this.debug;
    const filter = () => {
      this.showsOnlyRefused = !this.showsOnlyRefused;
      return this.load();
    };
    return html`<div id="tallies">${itemList(connections.map((one) => connectionRow(one)), t("access.none"))}</div>
      ${when(!this.isComplete, () => html`<p class="about">${t("entry.incomplete")}</p>`)}
      <h3 class="part">${t("activity.commands")}</h3>
      <p class="about">${until ? t("activity.logged-until", { time: new Date(until).toLocaleString(locale) }) : t("activity.log-about")}</p>
      ${when(mayChange(), () => this.button("switch-debug", t(until ? "activity.log-end" : "activity.log"), () => this.switchDebug()))}
      <label class="choice"><input type="checkbox" id="only-refused" .checked=${live(this.showsOnlyRefused)}
        @change=${this.act(filter)}><span>${t("activity.only-refused")}</span></label>
      <div id="commands">${itemList(commands.slice(-SHOWN_MAX).reverse().map(commandRow))}</div>`;
  }

  /** @param {boolean} signsIn false for a team, whose members use their own protocols */
  view(signsIn) {
    const { connections } = this;
    const hasChoices = signsIn || this.access.select("protocol").length > 0;
    return card(
      t("activity.title"),
      html`<div class="buttons">${this.button("show-activity", t(connections ? "activity.reload" : "activity.show"), () => this.load())}
        ${when(mayChange(), () => this.button("tidy-folder", t("tidy.title"), this.onTidy))}</div>
      ${connections && this.details(connections)}
      ${when(hasChoices, () => html`<h3 class="part">${t("activity.protocols")}</h3>${this.protocolChoices()}`)}`,
      "activity",
    );
  }
}
