// The domains, and the DNS records and rules of one.

import { accountSection } from "./accounts.js";
import { call, getDomain } from "./calls.js";
import { field, PagedList, rowButton, table } from "./controls.js";
import { askToConfirm, doing, focusSoon, when } from "./page.js";
import { html } from "./webmail/templates.js";
import { locale, t } from "./webmail/texts/texts.js";

const PAGE = 100; // domains that the list grows by

const form = { domain: "" };
/** The domain whose records are shown: `domain`, `records`, `required`. */
let opened = null;

const list = new PagedList(async (_, after) => {
  const answer = await call("domains", { limit: PAGE, after });
  return [answer.domains, answer.next_after];
});

async function openDomain(domain) {
  const ids = [domain];
  const [{ records }, { required }] = await Promise.all([call("dns", {}, { ids }), call("factorRule", {}, { ids })]);
  opened = { domain, records, required };
  focusSoon("#records-title");
}

function copy(value) {
  return navigator.clipboard.writeText(value).then(
    () => t("copied"),
    () => t("not-copied"),
  );
}

async function changeRule(shown) {
  const { domain, required } = shown;
  if (!required && !(await askToConfirm(t("domains.require-ask", { domain }), t("domains.require"), t("factor.programs"))))
    return "";
  await call("setFactorRule", {}, { ids: [domain], body: { required: !required } });
  shown.required = !required;
  return t("done");
}

function domainCard(shown) {
  const { domain, records, required } = shown;
  const row = ({ name, type, value }) => [
    name,
    type,
    html`<code>${value}</code>`,
    when(navigator.clipboard, () =>
      rowButton(
        t("copy"),
        `${type} ${name}`,
        doing(() => copy(value)),
        { changes: false },
      ),
    ),
  ];
  return html`<section class="card">
      <h2 id="records-title" tabindex="-1">${t("domains.records", { domain })}</h2>
      <p class="about">${t("domains.about")}</p>
      ${when(!records.some(({ name }) => name.includes("._domainkey.")), () => html`<p class="remark">${t("domains.no-dkim",
        { domain })}</p>`)}
      ${table("records", [t("name"), [t("kind"), "short"], t("value"), ""], records.map(row))}
    </section>
    <section class="card"><h2>${t("factor.title")}</h2>
      <div class="top"><p id="factor-rule">${t(required ? "domains.required" : "domains.optional", { domain })}</p>
        ${rowButton(
          t(required ? "domains.relax" : "domains.require"),
          domain,
          doing(() => changeRule(shown)),
        )}</div>
    </section>`;
}

function makeRow({ domain, accounts }) {
  const listAccounts = () => {
    accountSection.chooseDomain(domain);
    location.hash = "/accounts";
  };
  const buttons = [
    [t("section.accounts"), listAccounts],
    [t("domains.open"), doing(() => openDomain(domain))],
  ];
  return [
    domain,
    accounts.toLocaleString(locale),
    buttons.map(([text, listener]) => rowButton(text, domain, listener, { changes: false })),
  ];
}

export const domainSection = {
  name: "domains",
  icon: "link",
  forget: () => (opened = null),
  open: () => (getDomain() ? openDomain(getDomain()) : list.load()),

  view() {
    return html`<div class="head"><h1>${t("section.domains")}</h1></div>
      ${when(opened, () => domainCard(opened))}
      ${when(
        !getDomain(),
        () => html`
        <form class="card filters" @submit=${doing(() => openDomain(form.domain.trim()))}>
          ${field(t("domains.any"), form, "domain", { id: "wanted-domain", required: true })}<button
            class="outlined">${t("domains.open")}</button>
        </form>
        <div class="card rows">${table("domains", [t("domain"), [t("section.accounts"), "number"], ""], list.rows.map(makeRow))}${list.footer(t("domains.none"))}</div>`,
      )}`;
  },
};
