// Selects rows of the open list: one, a range, or all. `state.selected` has their ids, also of rows that are not loaded.

import { changed, drawNow, state } from "../store.js";
import { reportFailure } from "./changes.js";
import { findCurrentThread, findOpenRow, findThreadRow } from "./conversations.js";
import { countRows, findRowIds } from "./lists.js";

/** The row at which a range begins. */
let anchor = "";
/** Grows with each choice, so that a late answer does not replace a newer one. */
let choiceCount = 0;

/** Select a row, or no longer; `id` is that of the Email that stands for it. */
export function toggleSelected(id) {
  if (!state.selected.delete(id)) state.selected.add(id);
  anchor = id;
  changed();
}

/** Return the id of the row that has the focus, else that of the current conversation. */
export function findCurrentRow() {
  // The focus follows the open conversation when the page is drawn.
  drawNow();
  return document.activeElement?.closest(".row")?.dataset.id ?? findThreadRow(findCurrentThread());
}

export function selectNothing() {
  choiceCount += 1;
  state.selected.clear();
  state.isSelecting = false;
  changed();
}

/** Select the rows from one position to before another, or no longer. */
async function setRange(first, end, isSelected) {
  const { list } = state;
  const count = (choiceCount += 1);
  state.isSelecting = true;
  changed();
  const finding = findRowIds(list, first, end).then((ids) => {
    if (state.list !== list || count !== choiceCount) return;
    for (const id of ids) state.selected[isSelected ? "add" : "delete"](id);
  });
  await reportFailure(finding);
  if (count === choiceCount) state.isSelecting = false;
  changed();
}

/** Select all rows that the list has now. Mail that arrives later is not selected. */
export function selectAll() {
  return setRange(0, countRows(state.list), true);
}

/** Make the rows up to one like the row that was clicked before. Without a selection, the range begins at the open row. */
export function selectUpTo(id, position) {
  const { rows: ids, before } = state.list;
  const start = state.selected.size ? anchor : findOpenRow();
  const at = !start ? -1 : ids.includes(start) ? ids.indexOf(start) : before.indexOf(start);
  if (at < 0) {
    toggleSelected(id);
    return;
  }
  setRange(Math.min(at, position), Math.max(at, position) + 1, !state.selected.size || state.selected.has(start));
  anchor = id;
}
