// Splits CSV (RFC 4180) into cells and joins them, with the liberties that spreadsheets take.

import { FileRefused } from "./import-result.js";

/** A formula within a cell, behind a character at which a spreadsheet with another separator begins a new cell. */
const INNER_FORMULA = /([;\t\r\n][ "]*)(?==|[-+@][^;\t\r\n]*(?:[a-z]\(|\|))/gi;
const NUMBER = /^[\d ()./:+-]{1,250}$/;

/** Return where the quoted cell that begins at `start` has its closing quotation mark, or -1. */
function findClosingQuote(text, start) {
  let at = text.indexOf('"', start + 1);
  while (at >= 0 && text[at + 1] === '"') at = text.indexOf('"', at + 2);
  return at;
}

/** Return a cell without what keeps spreadsheets from computing it. */
function unguardCell(cell) {
  return cell.replace(/^="(.*)"$/s, "$1").replace(/^'(?=[=+\-@\d])/, "").replace(/([;\t\n][ "]*)'(?=[=+\-@])/g, "$1");
}

/** Yield the rows of a text whose lines end with LF, as `{ cells, line }`. Throws `FileRefused`. */
export function* splitRows(text, separator) {
  let line = 1;
  let row = { cells: [], line };
  for (let at = 0; at <= text.length; at += 1) {
    let cell = "";
    while (text[at] === " ") at += 1;
    if (text[at] === '"') {
      const end = findClosingQuote(text, at);
      if (end < 0) throw new FileRefused("quote", line);
      cell = text.slice(at + 1, end).replaceAll('""', '"');
      at = end + 1;
    }
    const start = at;
    while (at < text.length && text[at] !== separator && text[at] !== "\n") at += 1;
    const rest = text.slice(start, at);
    // A quotation mark without a partner has swallowed the following rows, up to the next quoted cell.
    if (cell.includes("\n") && rest.trim()) throw new FileRefused("quote", line);
    line += cell.split("\n").length - 1;
    row.cells.push(unguardCell((cell + rest).trim()));
    if (text[at] !== separator) {
      yield row;
      line += 1;
      row = { cells: [], line };
    }
  }
}

function writeCell(text, keepsDigits) {
  // A spreadsheet would take "01067" or "+4930123" for a number. This formula has no letters, and yields them as text.
  if (keepsDigits && NUMBER.test(text) && !/^\d{4}-\d\d-\d\d$/.test(text)) return `"=""${text}"""`;
  // Names come from strangers, and a spreadsheet would run one that looks like a formula.
  const isFormula = /^\s*[=+\-@]/.test(text) && !/^[-+][\d\s()./:-]*$/.test(text);
  const guarded = (isFormula ? `'${text}` : text).replace(INNER_FORMULA, "$1'");
  return /[",;\r\n]/.test(guarded) ? `"${guarded.replaceAll('"', '""')}"` : guarded;
}

/**
 * Return a file with rows. Its byte-order mark tells Excel that it is UTF-8.
 * @param {string[][]} rows
 * @param {{keepsDigits?: boolean}} [options] `keepsDigits`: the file is for spreadsheets, and not for address books
 */
export function joinRows(rows, { keepsDigits = false } = {}) {
  return `\ufeff${rows.map((cells) => `${cells.map((cell) => writeCell(cell, keepsDigits)).join()}\r\n`).join("")}`;
}
