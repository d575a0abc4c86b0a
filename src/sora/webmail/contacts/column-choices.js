// The part of an import's preview in which the user says what each column of a table means.

import { html, live, nothing } from "../templates.js";
import { t } from "../texts/texts.js";
import { MEANINGS } from "./csv-columns.js";

const SAMPLE_MAX = 60; // characters
const SHOWN_MAX = 200; // columns
/** The meanings whose texts the form of a contact has, too. */
const FIELD_TEXTS = {
  birth: "birthday",
  wedding: "anniversary",
  email: "emails",
  phone: "phones",
  address: "addresses",
  website: "links",
  ...Object.fromEntries(["given", "surname", "nickname", "company", "job", "note", "groups"].map((name) => [name, name])),
};

function describeMeaning(meaning) {
  const [field, use, part] = meaning.split(" ");
  const name = field in FIELD_TEXTS ? t(`contacts.${FIELD_TEXTS[field]}`) : t(`column.${field}`);
  const named = use && use !== "other" ? `${name} (${t(`contacts.use-${use}`)})` : name;
  return part && part !== "full" ? `${t(`column.part-${part}`)} – ${named}` : named;
}

/** @param {import("./import-result.js").TableColumn} column */
function columnRow({ position, heading, sample, meaning, doubt }, choose) {
  const name = heading || t("column.number", { number: position + 1 });
  const offered = MEANINGS.includes(meaning) ? MEANINGS : [meaning, ...MEANINGS];
  return html`<li class=${doubt ? "doubtful" : ""}>
    <label for="column-${position}">
      <bdi>${name}</bdi>
      <bdi class="about">${sample.slice(0, SAMPLE_MAX)}</bdi>
      ${doubt ? html`<span class="doubt">${t(`column.${doubt}-doubt`)}</span>` : nothing}
    </label>
    <select id="column-${position}" @change=${(event) => choose(position, event.target.value)}>
      ${offered.map((one) => html`<option value=${one} .selected=${live(one === meaning)}>${describeMeaning(one)}</option>`)}
    </select>
  </li>`;
}

/**
 * Return a row for each column that has values.
 * @param {{columns: import("./import-result.js").TableColumn[], hasHeadings: boolean}} table
 * @param {Record<number, string>} meanings what the user has chosen so far
 * @param {(choices: object) => void} choose
 */
export function columnChoices({ columns, hasHeadings }, meanings, choose) {
  const chooseMeaning = (position, meaning) => choose({ meanings: { ...meanings, [position]: meaning } });
  const count = columns.filter(({ meaning }) => meaning === "unknown").length;
  return html`<fieldset>
    <legend>${t("column.heading")}</legend>
    ${count ? html`<p class="doubt" role="status">${t("column.unknown-count", { count })}</p>` : nothing}
    <ul class="import-columns">${columns.slice(0, SHOWN_MAX).map((one) => columnRow(one, chooseMeaning))}</ul>
    <label class="choice">
      <input type="checkbox" .checked=${live(hasHeadings)} @change=${(event) => choose({ hasHeadings: event.target.checked })}>
      ${t("column.has-headings")}
    </label>
  </fieldset>`;
}
