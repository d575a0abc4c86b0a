// The accounts that may sign in to this page.

import { call } from "./calls.js";
import { AddressPicker, field, rowButton, select, suggestAccounts, table } from "./controls.js";
import { askToConfirm, changed, doing, focusSoon, mayChange, when } from "./page.js";
import { html } from "./webmail/templates.js";
import { t } from "./webmail/texts/texts.js";

const picker = new AddressPicker("administrator", { suggest: (search) => suggestAccounts(search) });
const form = { scope: "domains", domains: "" };
let administrators = null;

async function load() {
  ({ administrators } = await call("administrators"));
  changed();
}

function fillForm({ email, domains }) {
  picker.text = email;
  Object.assign(form, { scope: domains ? "domains" : "everything", domains: domains?.join(", ") ?? "" });
}

async function save() {
  const body = form.scope === "everything" ? { everything: true } : { domains: form.domains.match(/[^\s,;]+/g) ?? [] };
  await call("setAdministrator", {}, { ids: [picker.text.trim()], body });
  fillForm({ email: "", domains: [] });
  await load();
  return t("account.saved");
}

function makeRow(administrator) {
  const { email, domains } = administrator;
  const change = () => {
    fillForm(administrator);
    focusSoon("#scope");
  };
  const remove = async () => {
    if (!(await askToConfirm(t("administrators.remove-ask", { email }), t("remove")))) return "";
    await call("removeAdministrator", {}, { ids: [email] });
    await load();
    return t("done");
  };
  return [
    email,
    domains?.join(", ") ?? t("administrators.everything"),
    [rowButton(t("change"), email, change), rowButton(t("remove"), email, doing(remove))],
  ];
}

export const administratorSection = {
  name: "administrators",
  icon: "key",
  isForEverything: true,
  open: load,

  view() {
    const scopes = [
      ["domains", t("section.domains")],
      ["everything", t("administrators.everything")],
    ];
    return html`<div class="head"><h1>${t("section.administrators")}</h1></div>
      ${when(
        mayChange(),
        () => html`<form id="administrator-form" class="card filters" @submit=${doing(save)}>
        ${picker.field(t("account"), { required: true })}${select(t("administrators.scope"), form, "scope", scopes, "scope")}
        ${when(form.scope === "domains", () => field(t("section.domains"), form, "domains",
          { id: "scope-domains", required: true, hint: "example.org, example.net" }))}
        <button class="primary">${t("save")}</button>
      </form>`,
      )}
      <div class="card rows">${table("administrators", [t("account"),
        t("administrators.scope"), ""], (administrators ?? []).map(makeRow))}
        ${when(administrators?.length === 0, () => html`<p class="empty">${t("administrators.none")}</p>`)}</div>`;
  },
};
