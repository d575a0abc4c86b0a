// Shows labels: on conversations, and in the menu.

import { listLabels, listLabelsOf, writeLabelSearch } from "../mail/labels.js";
import { address } from "../routes.js";
import { state } from "../store.js";
import { html, nothing } from "../templates.js";
import { t } from "../texts/texts.js";
import { icon } from "./icons.js";

const STARRED = "is:starred";
const IN_ROW_MAX = 2; // labels that a row of a list names

/** Return a label as a coloured word. @param {import("../mail/labels.js").Label} label */
export function labelChip({ name, hue }) {
  return html`<bdi class="label" .style=${`--hue: ${hue}`}>${name}</bdi>`;
}

/** Return the labels of a conversation for its row. */
export function rowLabels(emails) {
  const labels = listLabelsOf(emails);
  const rest = labels.slice(IN_ROW_MAX).map(({ name }) => name);
  const more = rest.length ? html`<span class="number" title=${rest.join(", ")}>+${rest.length}</span>` : nothing;
  return [...labels.slice(0, IN_ROW_MAX).map(labelChip), more];
}

/** Return the labels of the open conversation, each as a link to its messages. */
export function conversationLabels(emails) {
  const link = (label) => html`<a href=${address({ page: "search", query: writeLabelSearch(label) })}>${labelChip(label)}</a>`;
  const links = listLabelsOf(emails).map(link);
  return links.length ? html`<p class="labels">${links}</p>` : nothing;
}

function searchLine(query, drawing, name, hue) {
  const isOpen = state.route.page === "search" && state.route.query === query;
  return html`<li>
    <a href=${address({ page: "search", query })} aria-current=${isOpen ? "page" : "false"}
      class=${hue ? "coloured" : ""} .style=${hue ? `--hue: ${hue}` : ""}>
      ${icon(drawing)}<span class="name" dir="auto">${name}</span>
    </a>
  </li>`;
}

export function starredLine() {
  return searchLine(STARRED, "star", t("list.starred"));
}

export function labelLines() {
  const lines = listLabels().map((label) => searchLine(writeLabelSearch(label), "label", label.name, label.hue));
  return lines.length ? [html`<li class="account heading">${t("labels.title")}</li>`, ...lines] : nothing;
}

/** Return the name of the open search if the menu has it; else an empty text. */
export function nameSearch() {
  const { query } = state.route;
  return query === STARRED ? t("list.starred") : (listLabels().find((one) => writeLabelSearch(one) === query)?.name ?? "");
}
