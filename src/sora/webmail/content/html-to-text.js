// Writes HTML as plain text, with its quotations, lists, columns and the addresses of its links.

import { BLOCKS, DROPPED } from "./allowed-html.js";
import { LINE_BREAK } from "./plain-text.js";

/** A table with more columns, or with more characters in a cell, is taken for the layout of a page. */
const COLUMNS_MAX = 50;
const CELL_LENGTH_MAX = 120;
const COLUMN_GAP = 3; // spaces
/** @type {Record<string, string>} */
const LIST_TYPES = { a: "lower-alpha", A: "upper-alpha", i: "lower-roman", I: "upper-roman" };
const ROMAN = { m: 1000, cm: 900, d: 500, cd: 400, c: 100, xc: 90, l: 50, xl: 40, x: 10, ix: 9, v: 5, iv: 4, i: 1 };
const ROMAN_MAX = 3_999;
const STRUCK_MARK = "~~";
const LIST_IN_LIST = ":is(ul, ol) > :is(ul, ol)";

/**
 * @typedef {object} TextContext
 * @property {number} depth how often the text is quoted
 * @property {string} indent
 * @property {string} spacing the value of `white-space`
 * @property {boolean} [isStruck] whether the text is struck out
 */

/** Return a number in a style such as "upper-roman". @param {number} number @param {string} style */
function writeNumber(number, style) {
  let written = "";
  let rest = number;
  if (/alpha|latin/.test(style)) {
    for (; rest > 0; rest = Math.floor((rest - 1) / 26)) written = (10 + ((rest - 1) % 26)).toString(36) + written;
  } else if (style.includes("roman") && number <= ROMAN_MAX) {
    for (const [letters, value] of Object.entries(ROMAN)) {
      for (; rest >= value; rest -= value) written += letters;
    }
  }
  return (style.startsWith("upper") ? written.toUpperCase() : written) || String(number);
}

/** Return the marks of a list's items. @param {HTMLOListElement} list @returns {[Element, string][]} */
function listMarks(list) {
  const items = /** @type {HTMLLIElement[]} */ ([...list.querySelectorAll(":scope > li")]);
  const readStyle = (/** @type {HTMLElement} */ one) => one.style.listStyleType || LIST_TYPES[one.getAttribute("type") ?? ""];
  let next = list.reversed && !list.hasAttribute("start") ? items.length : (list.start ?? 1);
  return items.map((item) => {
    const number = item.hasAttribute("value") ? item.value : next;
    next = number + (list.reversed ? -1 : 1);
    const style = String(readStyle(item) || readStyle(list) || (list.localName === "ol" ? "decimal" : "disc"));
    if (style === "none") return [item, ""];
    return [item, /disc|circle|square/.test(style) ? "* " : `${writeNumber(number, style)}. `];
  });
}

/** Return the rows of a table with its cells below each other; null if it is only a layout. @param {HTMLTableElement} table */
function writeColumns(table) {
  const rows = [...table.rows];
  if (table.querySelector("table, blockquote, pre, li") || rows.filter((row) => row.cells.length > 1).length < 2) return null;
  /** For each column, the first row that no cell from above reaches. @type {number[]} */
  const freeFrom = [];
  const cells = [];
  for (const [row, element] of rows.entries()) {
    let column = 0;
    for (const cell of element.cells) {
      while (freeFrom[column] > row) column += 1;
      const text = toText(cell).replace(/\s*\n\s*/g, " ");
      const end = column + cell.colSpan;
      if (end > COLUMNS_MAX || (text.length > CELL_LENGTH_MAX && cell.nextElementSibling)) return null;
      if (text) cells.push({ row, column, end, text });
      for (; column < end; column += 1) freeFrom[column] = row + cell.rowSpan;
    }
  }
  const starts = Array(COLUMNS_MAX + 1).fill(0);
  const lines = rows.map(() => "");
  for (const { row, column, end, text } of cells.sort((one, other) => one.column - other.column)) {
    lines[row] = lines[row].padEnd(Math.max(...starts.slice(0, column + 1))) + text;
    starts[end] = Math.max(starts[end], lines[row].length + COLUMN_GAP);
  }
  return [table.caption ? toText(table.caption) : "", ...lines].filter(Boolean).join("\n");
}

/** Return the address that follows the text of a link, unless that text says it already. @param {Element} link */
function writeAddress(link) {
  // A line break in an address would begin a line without the mark of the quotation.
  const address = link.getAttribute("href")?.replace(/[\p{Cc}\p{Zl}\p{Zp}]/gu, "") ?? "";
  const shorten = (/** @type {string} */ text) => text.trim().replace(/^https?:\/\/|\/$/gi, "");
  return /^https?:/i.test(address) && shorten(link.textContent ?? "") !== shorten(address) ? ` <${address}>` : "";
}

class LineWriter {
  /** @type {string[]} */
  lines = [];
  text = "";
  /** The mark of a list's item, until its first line is written. */
  mark = "";
  /** Whether the spaces of the line are meant as they are. */
  isExact = false;

  /** @param {string} text @param {TextContext} context */
  addText(text, context) {
    const pieces = text.split(LINE_BREAK);
    const keepsSpaces = /^(pre|pre-wrap|preserve|break-spaces)$/.test(context.spacing);
    const keepsLines = keepsSpaces || context.spacing.startsWith("pre");
    for (const [at, piece] of (keepsLines ? pieces : [pieces.join(" ")]).entries()) {
      if (at) this.endLine(context);
      // Without a mark, a price that was struck out would read as valid.
      const marked = context.isStruck ? piece.replace(/\S(.*\S)?/, `${STRUCK_MARK}$&${STRUCK_MARK}`) : piece;
      const squeezed = marked.replace(/[ \t]+/g, " ");
      if (keepsSpaces) this.text += marked;
      else this.text += !this.text || this.text.endsWith(" ") ? squeezed.replace(/^ /, "") : squeezed;
      this.isExact = keepsSpaces;
    }
  }

  /** End the line, even if it is empty. @param {TextContext} context */
  endLine({ depth, indent, spacing }) {
    const text = this.isExact ? this.text : this.text.trimEnd();
    const quote = ">".repeat(depth);
    if (text) {
      this.lines.push((quote && `${quote} `) + this.mark.padStart(indent.length) + text);
      this.mark = "";
    } else if (spacing.startsWith("pre") || this.lines.at(-1) !== quote) {
      this.lines.push(quote);
    }
    this.text = "";
  }

  /** @param {TextContext} context */
  endBlock(context) {
    if (this.text) this.endLine(context);
  }
}

/** Return HTML as plain text. @param {Element} root @returns {string} */
export function toText(root) {
  const writer = new LineWriter();
  /** @type {Map<Element, string>} */
  const marks = new Map();
  /** What is still to be written, the next one last. Mail may be nested too deeply for recursion. @type {(() => void)[]} */
  const steps = [];

  /** @param {Node} node @param {TextContext} outer */
  function writeNode(node, outer) {
    const element = /** @type {HTMLElement} */ (node);
    const { localName: name, style } = element;
    if (node.nodeType === Node.TEXT_NODE) return writer.addText(node.nodeValue ?? "", outer);
    if (node.nodeType !== Node.ELEMENT_NODE || DROPPED.has(name)) return;
    if (name === "br") return writer.endLine(outer);
    const mark = name === "li" ? (marks.get(element) ?? "* ") : "";
    const inner = {
      depth: outer.depth + Number(name === "blockquote"),
      indent: outer.indent + " ".repeat(element.matches(LIST_IN_LIST) ? 2 : mark.length),
      isStruck: outer.isStruck || element.matches("s, strike, del") || style.textDecorationLine.includes("line-through"),
      spacing: style.whiteSpace || style.getPropertyValue("white-space-collapse") || (name === "pre" ? "pre" : outer.spacing),
    };
    if (BLOCKS.has(name) || node === root || (style.display === "block" && name !== "img")) {
      writer.endBlock(outer);
      steps.push(() => {
        writer.endBlock(inner);
        if (mark) writer.mark = "";
      });
    }
    writer.mark += mark;
    if (name === "ol" || name === "ul") {
      for (const [item, written] of listMarks(/** @type {HTMLOListElement} */ (element))) marks.set(item, written);
    }
    if (name === "td" || name === "th") steps.push(() => writer.addText(" ", outer));
    if (name === "a") steps.push(() => writer.addText(writeAddress(element), outer));
    const columns = name === "table" && writeColumns(/** @type {HTMLTableElement} */ (element));
    if (columns) return writer.addText(columns, { ...inner, spacing: "pre" });
    for (const child of [...element.childNodes].reverse()) steps.push(() => writeNode(child, inner));
  }

  writeNode(root, { depth: 0, indent: "", spacing: "normal" });
  while (steps.length) steps.pop()?.();
  return writer.lines.join("\n").replace(/^\n+/, "").trimEnd();
}
