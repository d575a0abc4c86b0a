// The page for signing in.

import { html, nothing } from "../lit.js";
import { signIn } from "../session.js";
import { changed, state } from "../store.js";
import { t } from "../texts/texts.js";

let isBusy = false;
let complaint = "";

async function submit(event) {
  event.preventDefault();
  const { address, password, stay } = event.target.elements;
  isBusy = true;
  complaint = "";
  changed();
  try {
    complaint = await signIn(address.value.trim(), password.value, stay.checked);
  } finally {
    // Reading the mail can fail after the password was accepted, and the form may be needed again.
    isBusy = false;
    password.value = "";
    if (complaint) password.focus();
    changed();
  }
}

export function signInPage() {
  return html`<main class="sign-in">
    <form @submit=${submit}>
      <h1>${t("sign-in.title")}</h1>
      <label>
        ${t("sign-in.address")}
        <input name="address" type="text" inputmode="email" autocomplete="username" autocapitalize="none"
          spellcheck="false" required autofocus .defaultValue=${state.address}>
      </label>
      <label>
        ${t("sign-in.password")}
        <input name="password" type="password" autocomplete="current-password" required>
      </label>
      <label class="choice"><input name="stay" type="checkbox"> ${t("sign-in.stay")}</label>
      ${complaint ? html`<p class="complaint" role="alert">${complaint}</p>` : nothing}
      <button class="primary" ?disabled=${isBusy}>${t("sign-in.do")}</button>
    </form>
  </main>`;
}
