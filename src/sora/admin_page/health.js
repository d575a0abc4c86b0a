// Shows the state of the server, and looks again every half minute.

import { call, Refusal } from "./calls.js";
import { Chart } from "./charts.js";
import { openBusiest } from "./client-activity.js";
import { describeWaiting, isScheduled, rowButton, select, table } from "./controls.js";
import { askToConfirm, changed, doing, mayChange, when } from "./page.js";
import { html } from "./webmail/templates.js";
import { locale, t } from "./webmail/texts/texts.js";
import { mediumDate } from "./webmail/times.js";

const PAUSE = 30_000; // milliseconds between two looks: the API records each call
const LISTED_MAX = 1000; // the most that the API lists

const CHARTS = [
  new Chart("messages", ["delivered", "undelivered"]),
  new Chart("sign-ins", ["signed_in", "refused"]),
  new Chart("connections", ["connections"]),
  new Chart("times", ["commands", "statements"], "millisecond"),
  new Chart("queues", ["uploads", "outgoing"]),
  new Chart("blocked", ["blocked"]),
];
/** The period of the charts, and the numbers of outgoing messages and of kinds of trouble that are shown. */
const shown = { seconds: "3600", queue: 10, trouble: 5 };

const count = (number) => number.toLocaleString(locale);

function formatDuration(seconds) {
  const [unit, size] =
    seconds < 90 ? ["second", 1] : seconds < 5400 ? ["minute", 60] : seconds < 172_800 ? ["hour", 3600] : ["day", 86_400];
  return Math.ceil(seconds / size).toLocaleString(locale, { style: "unit", unit, unitDisplay: "long" });
}

/** One part of the section, with its last answer. With `rounds` of 2, only every second refresh reads it. */
class HealthPart {
  answer = null;
  failure = "";

  constructor(rounds, fetchAnswer, draw) {
    Object.assign(this, { rounds, fetchAnswer, draw });
  }

  /** Returns whether the server has answered. */
  async update() {
    try {
      Object.assign(this, { answer: await this.fetchAnswer(), failure: "" });
      return true;
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      if (error.status) this.failure = error.message;
      return error.status > 0;
    } finally {
      changed();
    }
  }

  view() {
    return html`${when(this.failure, () => html`<p class="complaint">${this.failure}</p>`)}${when(this.answer, () =>
      this.draw(this.answer))}`;
  }
}

const listTroubled = (answer) => answer.parts.filter((part) => part.status !== "healthy").map((part) => part.name);

/** The headings for backups that would not outlast the host, by the server's `risk`. */
const BACKUP_RISKS = { "no-backup": () => t("health.no-backup"), "local-backup": () => t("health.local-backup") };

const overview = new HealthPart(
  1,
  () => call("health"),
  (answer) => {
    const troubled = listTroubled(answer);
    // The server may be saved by other means, so this is no fault; but the page must not suggest that it is saved.
    const backups = answer.parts.find((part) => part.name === "backups" && part.status === "healthy");
    const risk = BACKUP_RISKS[backups?.risk];
    const isUnsaved = (part) => risk && part === backups;
    const calm = risk ? risk() : t("health.fine");
    const tile = (part) => html`<li class=${isUnsaved(part) ? "unknown" : part.status}>
    <b>${part.name.replace("sign_ins", "sign-ins").replaceAll("_", " ")}${part.status === "healthy" ? "" : `: ${t(`health.${part.status}`)}`}</b><span
      class="about">${part.detail}</span></li>`;
    return html`<div class="top"><h2 id="health-message"
      class=${troubled.length ? "complaint" : ""}>${troubled.length ? `${t("health.degraded")}: ${troubled.join(", ")}` : calm}</h2>
    <span class="about">${answer.hostname} · ${answer.version}</span></div><ul id="health">${answer.parts.map(tile)}</ul>`;
  },
);

const history = new HealthPart(
  1,
  () => call("history", { seconds: shown.seconds }),
  (answer) => html`
  ${when(answer.ages.length < 3, () => html`<p class="about">${t("health.started")}</p>`)}
  <div id="charts">${CHARTS.map((chart) => chart.view(answer))}</div>`,
);

const connections = new HealthPart(
  2,
  () => call("connectionCounts"),
  (answer) => {
    const each = Object.entries(answer.connections_by_protocol).filter(([, number]) => number);
    const detail = each.map(([protocol, number]) => `${protocol.toUpperCase()}: ${count(number)}`).join(", ");
    return html`<p id="connections-message" class="about">${t("health.connections",
      { count: answer.total_connections })}${detail && ` (${detail})`}</p>
      <button type="button" id="show-busiest" class="outlined" @click=${doing(openBusiest)}>${t("activity.busiest")}</button>`;
  },
);

function moreButton(part, name) {
  const showMore = async () => {
    shown[name] = Math.min(shown[name] * 4, LISTED_MAX);
    await part.update();
  };
  return when(
    shown[name] < LISTED_MAX,
    () => html`<button type="button" class="named more" @click=${doing(showMore)}>${t("more")}</button>`,
  );
}

const trouble = new HealthPart(
  2,
  () => call("trouble"),
  ({ entries }) => {
    const kinds = [...Map.groupBy(entries, (one) => `${one.event || one.message} ${one.account}`).values()];
    const row = ([{ at, level, message, account, peer, protocol, session, slot }, ...earlier]) => [
      html`<span class=${level === "warn" ? "" : "complaint"}>${message}</span><p
        class="about">${[account, peer, protocol, session, slot].filter(Boolean).join(" · ")}</p>`,
      mediumDate(at),
      count(earlier.length + 1),
    ];
    if (!entries.length) return html`<p class="about">${t("none")}</p>`;
    return html`${table("trouble", [t("text"), [t("health.last"), "short"], [t("health.times"), "number"]], kinds.slice(0, shown.trouble).map(row))}
    ${when(kinds.length > shown.trouble, () => moreButton(trouble, "trouble"))}`;
  },
);

async function clearThrottle(email, network) {
  try {
    await call("clearThrottle", { email, network });
  } catch (error) {
    // Attackers also try names that are no addresses, and the API accepts only addresses.
    if (error.status !== 422 || !network) throw error;
    if (!(await askToConfirm(t("throttle.clear-ask", { network }), t("throttle.clear")))) return "";
    await call("clearThrottle", { network });
  }
  await throttle.update();
  return t("done");
}

const throttle = new HealthPart(
  2,
  () => call("throttle"),
  ({ entries }) => {
    const row = ({ name, network, failures, blocked, delay }) => [
      network || t("all"),
      name || t("all"),
      count(failures),
      t(blocked ? "throttle.blocked" : "throttle.delayed", { time: formatDuration(blocked || delay) }),
      when(name || network, () =>
        rowButton(
          t("throttle.clear"),
          `${name ?? ""} ${network ?? ""}`,
          doing(() => clearThrottle(name, network)),
        ),
      ),
    ];
    const columns = [t("throttle.network"), t("name"), [t("health.times"), "number"], t("status"), ""];
    return entries.length
      ? table("throttle", columns, entries.slice(0, LISTED_MAX).map(row))
      : html`<p class="about">${t("none")}</p>`;
  },
);

async function readQueue() {
  const { pending, processing, failed } = await call("backlog");
  const waiting = pending + processing;
  return {
    waiting,
    failed,
    ...(waiting + failed ? await call("queue", { limit: shown.queue }) : { messages: [], next_after: null }),
  };
}

const changingQueue = (change) =>
  doing(async () => {
    if ((await change()) === false) return "";
    await queue.update();
    return t("done");
  });

function makeQueueRow(message) {
  const { id, recipient, sender, reason, state, created_at, attempts, error } = message;
  const isEarly = isScheduled(message);
  const confirmEarly = () => askToConfirm(t("queue.send-ask", { recipient }), t("queue.send"), describeWaiting(message));
  const retry = async () => (!isEarly || (await confirmEarly())) && call("retry", {}, { ids: [id] });
  const drop = async () =>
    (await askToConfirm(t("queue.delete-ask", { recipient }), t("delete"))) && call("drop", {}, { ids: [id] });
  return [
    html`${recipient}<p class="about">${t(`queue.${{ redirect: "forward", submission: "submission" }[reason] ?? "automatic"}`)}</p>`,
    sender || "–",
    html`${state === "failed" ? t("state.given-up") : describeWaiting(message)}<p
      class="about">${error}</p>`,
    count(attempts),
    isEarly ? "–" : mediumDate(created_at),
    [
      rowButton(t(isEarly ? "queue.send" : "queue.retry"), recipient, changingQueue(retry)),
      rowButton(t("delete"), recipient, changingQueue(drop)),
    ],
  ];
}

const queue = new HealthPart(
  2,
  readQueue,
  ({ waiting, failed, messages, next_after }) => html`
  <div class="top"><p id="queue-message" class=${failed ? "complaint" : "about"}>${waiting + failed ? t("queue.counts",
    { waiting, failed }) : t("queue.empty")}</p>
    ${when(failed && mayChange(), () => html`<button type="button" class="outlined" @click=${changingQueue(() =>
      call("retryAll"))}>${t("queue.retry-all")}</button>`)}</div>
  ${table("queue", [t("recipient"), t("sender"),
    t("status"), [t("queue.attempts"), "number"], [t("queue.since"), "short"], ""], messages.map(makeQueueRow))}
  ${when(next_after !== null, () => moreButton(queue, "queue"))}`,
);

// ---------------------------------------------------------------- looking again and again

const PARTS = [overview, history, queue, trouble, throttle, connections];
let rounds = 0;
let timer = 0;
let isWatching = false;
let isLooking = false;
/** Whether another look was asked for during the present one. */
let isStale = false;
let isGone = false;
let seenAt = null;

async function updateAll() {
  clearTimeout(timer);
  isStale = isLooking;
  if (isLooking || document.hidden || !isWatching) return;
  isLooking = true;
  try {
    const isOpen = location.hash.startsWith("#/health");
    const due = isOpen ? PARTS.filter((part) => rounds % part.rounds === 0) : [overview];
    isGone = !(await Promise.all(due.map((part) => part.update()))).includes(true);
    if (!isGone) {
      if (isOpen && !isStale) rounds += 1;
      seenAt = new Date();
    }
  } finally {
    isLooking = false;
    timer = setTimeout(updateAll, isStale ? 0 : PAUSE);
    changed();
  }
}

/** Look now, and from now on. While another section is shown, only the summary is kept up to date. */
export function watchHealth() {
  isWatching = true;
  rounds = 0;
  return updateAll();
}

export function needsAttention() {
  return overview.answer !== null && listTroubled(overview.answer).length > 0;
}

document.addEventListener("visibilitychange", updateAll);

export const healthSection = {
  name: "health",
  icon: "check",
  isForEverything: true,
  open: watchHealth,

  view() {
    const periods = [3600, 21_600, 86_400].map((seconds) => [
      String(seconds),
      (seconds / 3600).toLocaleString(locale, { style: "unit", unit: "hour", unitDisplay: "long" }),
    ]);
    const seen = seenAt ? t("health.updated", { time: seenAt.toLocaleTimeString(locale) }) : "";
    // Old figures must not look like the present ones.
    return html`<div class="head"><h1>${t("section.health")}</h1><p id="seen" class=${isGone ? "complaint" : "about"}
      role="status">${isGone ? t("error.unreachable") : ""} ${seen}</p></div>
      <div class="lines ${isGone ? "gone" : ""}">
        <section class="card">${overview.view()}</section>
        <section class="card"><h2>${t("queue.title")}</h2>${queue.view()}</section>
        <section class="card"><div class="top" @change=${() => history.update()}><h2>${t("health.activity")}</h2>
          ${select(html`<span class="spoken">${t("period")}</span>`, shown, "seconds", periods, "range")}</div>${history.view()}${connections.view()}</section>
        <section class="card"><h2>${t("health.trouble")}</h2>${trouble.view()}</section>
        <section class="card"><h2>${t("throttle.title")}</h2>${throttle.view()}</section>
      </div>`;
  },
};
