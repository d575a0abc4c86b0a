// The sign-in: with an account (password and second factor, or an identity provider), or with an API key.

import { readReason, Refusal, translateRefusal, useKey } from "./calls.js";
import { changed, focusSoon, when } from "./page.js";
import { listPasskeys, SignInRequests } from "./webmail/sign-in/requests.js";
import { html } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";
import { sendChange, watchWork } from "./webmail/unfinished-work.js";

const PATH = "dashboard/session";
const PASSWORD_HELP = document.querySelector("meta[name=password-help]").content;
const requests = new SignInRequests(PATH);

let form = passwordForm;
/** The server's last answer, and its offer of a new factor. */
let step = null;
let offer = null;
let provider = null;
let failure = "";
let keyFailure = "";
let enter = () => {};
let isBusy = false;

function showForm(shown) {
  form = shown;
  focusSoon("#sign-in form :is(input, button)");
}

/** Go on with what the server has answered: a further step, or a signed-in person. */
async function proceed(answer) {
  step = answer;
  if (answer.step === "prove") showForm(proofForm);
  else if (answer.step === "enrol") {
    offer = await requests.offerFactor(step);
    showForm(enrolmentForm);
  } else if (answer.recoveryCodes?.length) showForm(codesForm);
  else await enter();
}

async function attempt(ask) {
  if (isBusy) return;
  isBusy = true;
  failure = "";
  changed();
  try {
    const answer = await ask();
    if (answer) await proceed(answer);
  } catch (error) {
    const reason = error.code === "Unreachable" ? t("error.unreachable") : translateRefusal(error.message, error);
    failure = t("sign-in.failed", { reason });
  } finally {
    isBusy = false;
    changed();
  }
}

/** Return the text of a field, and empty the field. */
function take(id) {
  const input = document.getElementById(id);
  const { value } = input;
  input.value = "";
  return value;
}

const submitting = (ask) => (event) => {
  event.preventDefault();
  attempt(ask);
};

function submitKey(event) {
  event.preventDefault();
  const key = take("key").trim();
  keyFailure = /^[ -~\xa0-\xff]+$/.test(key) ? "" : t("key.invalid");
  changed();
  if (keyFailure) return;
  useKey(key);
  enter();
}

function passwordForm() {
  const signIn = () => requests.signIn(document.getElementById("address").value.trim(), take("own-password"), false);
  return html`<form @submit=${submitting(signIn)}>
      <h1>${t("title")}</h1>
      <label>${t("address")}<input id="address" type="text" inputmode="email" autocomplete="username" autocapitalize="none"
        spellcheck="false" required></label>
      <label>${t("password")}<input id="own-password" type="password" autocomplete="current-password" required></label>
      ${when(PASSWORD_HELP, () => html`<a href=${PASSWORD_HELP} rel="noreferrer">${t("sign-in.forgotten")}</a>`)}
      <button class="primary">${t("sign-in.do")}</button>
      ${when(
        provider,
        () => html`<button type="button" id="provider" class="outlined"
        @click=${() => attempt(() => requests.beginProvider())}>${t("sign-in.provider", { name: provider })}</button>`,
      )}
    </form>
    <form class="key" @submit=${submitKey}>
      <div class="adding"><label class="grow">${t("key.label")}<input id="key" type="password" autocomplete="off" required
        aria-describedby="key-message"></label>
        <button class="outlined">${t("next")}</button></div>
      <p id="key-message" class=${keyFailure ? "complaint" : "about"} role="status">${keyFailure || t("key.about")}</p>
    </form>`;
}

const cancelButton = () => html`<button type="button" class="named" @click=${() => location.reload()}>${t("cancel")}</button>`;

function proofForm() {
  return html`<form @submit=${submitting(() => requests.prove(step, take("code").trim()))}>
    <h1>${t("factor.title")}</h1>
    <label>${t("factor.any-code")}<input id="code" type="text" autocomplete="one-time-code" autocapitalize="none"
      spellcheck="false" required></label>
    <button class="primary">${t("next")}</button>
    ${when(
      listPasskeys(step).length,
      () => html`<button type="button" id="prove-passkey" class="outlined"
      @click=${() => attempt(() => requests.proveByPasskey(step))}>${t("factor.use-passkey")}</button>`,
    )}
    ${cancelButton()}
  </form>`;
}

function enrolmentForm() {
  return html`<form @submit=${submitting(() => requests.addTotp(step, offer, take("enrol-code").trim()))}>
    <h1>${t("factor.title")}</h1>
    <p>${t("factor.scan")} <code id="enrol-secret">${offer.secret}</code></p>
    <img class="code" src=${offer.picture} alt=${t("factor.picture")} width="200" height="200">
    <label>${t("factor.code")}<input id="enrol-code" type="text" inputmode="numeric"
      autocomplete="one-time-code" required></label>
    <button class="primary">${t("next")}</button>${cancelButton()}
  </form>`;
}

function codesForm() {
  return html`<form @submit=${submitting(() => ({}))}>
    <h1>${t("factor.title")}</h1>
    <p>${t("factor.codes")}</p>
    <ul id="codes">${(step.recoveryCodes ?? []).map((code) => html`<li><code>${code}</code></li>`)}</ul>
    <p class="about">${t("factor.programs")}</p>
    <button class="primary">${t("factor.saved")}</button>
  </form>`;
}

watchWork(() => document.querySelector("#codes li"));

export function signInView(head) {
  return html`<main id="sign-in">${head}<p id="sign-in-message" class="news complaint"
    role="alert">${failure}</p>${form()}</main>`;
}

/** Ask for a sign-in, and call `onSignedIn` after it. `trial` is the result of `readTrialLink`. */
export async function askForSignIn(onSignedIn, trial) {
  enter = onSignedIn;
  const { text = "", isAboutKey } = readReason();
  focusSoon(isAboutKey ? "#key" : "#address");
  await attempt(() => (trial ? requests.signIn(trial.address, trial.password, false) : requests.finishProvider()));
  if (isAboutKey) keyFailure = text;
  else failure ||= text;
  changed();
  provider = await requests.findProvider().catch(() => null);
  changed();
}

/** End the session on the server; throws `Refusal`. */
export async function endSession() {
  const answer = await sendChange(null, (keepalive) => fetch(PATH, { method: "DELETE", keepalive })).catch(() => null);
  if (!answer?.ok) throw new Refusal(409, t("sign-out.failed"));
}
