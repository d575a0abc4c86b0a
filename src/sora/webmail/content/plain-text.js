// Reads plain text into elements, with its links, quotations and columns. The page shows them, and a reply quotes them.

import { withLinks } from "./links.js";

/** What begins a new line in some mail program. */
export const LINE_BREAK = /\r\n|[\n\r\v\f\x85\u2028\u2029]/;
export const RIGHT_TO_LEFT = /^\P{L}*[\p{sc=Hebrew}\p{sc=Arabic}\p{sc=Syriac}\p{sc=Thaana}\p{sc=Nko}]/u;
/** A line of a table, which has a gap or a border within it, and the head of a change in a patch. */
const ALIGNED = /[^\s>](?: {3}|\t)|[^\s>.?!:] {2}\S|^[|+].*[|+]\s*$/;
const PATCH = /^@@ -\d/m;
const QUOTE = /^>{0,20}/;

/** Whether a text needs letters of equal width: it has a table or a patch. */
function needsColumns(text) {
  const lines = text.split("\n").map((line) => ALIGNED.test(line.trimEnd()));
  return PATCH.test(text) || lines.some((isAligned, at) => isAligned && lines[at + 1]);
}

/** Split a text into runs of lines that have one direction, and are quoted equally often. */
function splitRuns(text) {
  const runs = [];
  for (const line of text.split(LINE_BREAK)) {
    const last = runs.at(-1);
    const depth = QUOTE.exec(line)[0].length;
    const dir = RIGHT_TO_LEFT.test(line) ? "rtl" : /\p{L}/u.test(line) ? "ltr" : (last?.dir ?? "ltr");
    if (last?.depth !== depth || last.dir !== dir) runs.push({ depth, dir, lines: [] });
    runs.at(-1).lines.push(line);
  }
  return runs.map(({ depth, dir, lines }) => {
    // In ">5 days" the sign is a part of the text.
    const isQuoted = depth && lines.every((line) => (line[depth] ?? " ") === " ");
    return isQuoted ? { depth, dir, lines: lines.map((line) => line.slice(depth + 1)) } : { depth: 0, dir, lines };
  });
}

/** Join the lines of a paragraph again (RFC 3676). @param {boolean} deletesSpaces whether the spaces at their ends go */
function joinFlowedLines(text, deletesSpaces) {
  const lines = [];
  let isOpen = false;
  let depth = 0;
  for (const line of text.replaceAll("\r\n", "\n").split("\n")) {
    const marks = /^>*/.exec(line)[0];
    const content = line.slice(marks.length).replace(/^ /, "");
    if (isOpen && marks.length === depth) lines[lines.length - 1] += content;
    else lines.push((marks && `${marks} `) + content);
    depth = marks.length;
    isOpen = content.endsWith(" ") && content !== "-- ";
    if (isOpen && deletesSpaces) lines[lines.length - 1] = lines.at(-1).slice(0, -1);
  }
  return lines.join("\n");
}

/**
 * Return plain text as an element. Its styles are in the elements, so that it looks the same for a recipient.
 * @param {string} written
 * @param {string} [type] the Content-Type with its parameters
 */
export function readPlainText(written, type = "") {
  const isFlowed = /format\s*=\s*"?flowed/i.test(type);
  const text = (isFlowed ? joinFlowedLines(written, /delsp\s*=\s*"?yes/i.test(type)) : written).trimEnd();
  const isAligned = needsColumns(text);
  const whole = Object.assign(document.createElement("div"), { className: isAligned ? "plain aligned" : "plain" });
  const levels = [whole];
  for (const { depth, dir, lines } of splitRuns(text)) {
    levels.splice(depth + 1);
    while (levels.length <= depth) {
      levels.push(levels.at(-1).appendChild(document.createElement("blockquote")));
      levels.at(-1).setAttribute("type", "cite");
    }
    // A `pre` keeps its columns also in a mail program that ignores styles.
    const run = levels.at(-1).appendChild(document.createElement(isAligned ? "pre" : "div"));
    run.dir = dir;
    run.style.cssText = "margin: 0; white-space: pre-wrap; overflow-wrap: anywhere";
    for (const line of lines) {
      for (const piece of withLinks(line).filter(Boolean)) run.append(piece);
      run.append(document.createElement("br"));
    }
  }
  return whole;
}
