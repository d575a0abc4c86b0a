// Turns what only word processors understand of their clipboards into HTML: Word's lists, and pictures.

const LIST_LEVEL = /mso-list:\s*\w+\s+level([1-9])/i;
/** Fonts whose letters stand for other signs. */
export const SYMBOL_FONT = /^["']?(symbol|wingdings|webdings)\b/i;
/** @type {Record<string, number>} */
const ROMAN = { i: 1, v: 5, x: 10, l: 50 };

/** Return the nodes with which Word draws the bullet or number of a paragraph. @param {Element} paragraph */
function findMark(paragraph) {
  const comments = paragraph.ownerDocument.createTreeWalker(paragraph, NodeFilter.SHOW_COMMENT);
  while (comments.nextNode()) {
    if (comments.currentNode.nodeValue !== "[if !supportLists]") continue;
    const nodes = [];
    for (let node = comments.currentNode.nextSibling; node; node = node.nextSibling) {
      if (node.nodeType === Node.COMMENT_NODE) return nodes;
      nodes.push(node);
    }
  }
  return [...paragraph.querySelectorAll("[style*='mso-list:Ignore' i], [style*='mso-list: Ignore' i]")];
}

/** Return the `type` and `value` of an item. A bullet has no type; null: HTML has no such mark. @param {string} mark */
function readMark(mark) {
  if (/^\D?$/.test(mark)) return { type: "", value: 0 };
  const [, digits, roman, letter] = /^\(?(?:(\d+)|(i|[ivxl]{2,})|([a-z]))[.)]?$/i.exec(mark) ?? [];
  const isSmall = mark === mark.toLowerCase();
  if (digits) return { type: "1", value: Number(digits) };
  if (letter) return { type: isSmall ? "a" : "A", value: parseInt(letter, 36) - 9 };
  if (!roman) return null;
  const values = [...roman.toLowerCase()].map((one) => ROMAN[one]);
  return { type: isSmall ? "i" : "I", value: values.reduce((sum, one, at) => sum + (one < values[at + 1] ? -one : one), 0) };
}

/** Make lists of the paragraphs that Word shows as such. Others, such as "2.1", keep mark and indent. @param {Document} page */
export function buildWordLists(page) {
  /** The open list of each level. @type {HTMLElement[]} */
  let lists = [];
  for (const paragraph of page.querySelectorAll("p")) {
    const level = Number(LIST_LEVEL.exec(paragraph.getAttribute("style") ?? "")?.[1]);
    const nodes = level ? findMark(paragraph) : [];
    const mark = nodes.length && readMark(nodes.map((one) => one.textContent).join("").trim());
    if (!mark) continue;
    const name = mark.type ? "ol" : "ul";
    lists = paragraph.previousElementSibling === lists[0] ? lists.slice(0, level) : [];
    if (lists.length === level && lists[level - 1].localName !== name) lists.pop();
    while (lists.length < level) {
      const [outer, list] = [lists.at(-1), page.createElement(name)];
      if (outer) (outer.lastElementChild?.matches("li") ? outer.lastElementChild : outer).append(list);
      else paragraph.before(list);
      lists.push(list);
    }
    const item = lists[level - 1].appendChild(page.createElement("li"));
    if (mark.type) Object.assign(item, mark);
    for (const node of nodes) node.remove();
    paragraph.style.margin = "0";
    item.append(paragraph);
  }
  for (const list of page.querySelectorAll("ol")) numberByList(list);
}

/** Let a list count its items if that gives the same marks, so that the user can add some. @param {HTMLOListElement} list */
function numberByList(list) {
  const items = /** @type {HTMLLIElement[]} */ ([...list.querySelectorAll(":scope > li")]);
  const [first] = items;
  if (!first?.type || !items.every(({ type, value }, at) => value && type === first.type && value === first.value + at)) return;
  Object.assign(list, { type: first.type, start: first.value });
  for (const item of items) for (const name of ["type", "value"]) item.removeAttribute(name);
}

/** Return the first picture in a piece of RTF as a `data:` URL. @param {string} [shape] */
function readRtfPicture(shape = "") {
  const found = /\\(png|jpeg)blip[^]{0,200}?\b((?:89504e47|ffd8ff)[\da-f\s]+)/.exec(shape);
  // The data of a cropped picture includes what its author has cut off.
  if (!found || /\\piccrop[lrtb][1-9]|cropFrom\w+\}\{\\sv [1-9]/.test(shape.slice(0, found.index))) return "";
  const octets = found[2].replace(/\s+/g, "").replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)));
  return `data:image/${found[1]};base64,${btoa(octets)}`;
}

/**
 * Embed the pictures that the HTML names as local files, which no page may read. The clipboard's RTF has their data.
 * @param {Document} page
 * @param {string} markup its source, in which Word describes the shapes in comments
 * @param {string} rtf
 */
export function embedLocalPictures(page, markup, rtf) {
  const local = page.querySelectorAll("img[src^='file:' i]");
  if (!local.length) return;
  const numbered = new Map(rtf.split("\\shplid").map((shape) => [parseInt(shape, 10), shape]));
  // LibreOffice gives no numbers, so only the order tells.
  const ordered = rtf.split("{\\pict").filter((shape, at) => at && /\\(png|jpeg)blip/.test(shape));
  const shapes = markup.matchAll(/<v:shape\s+id="([^"<]+)"\s+o:spid="(\w+)"/g);
  const shapeIds = new Map([...shapes].map(([, name, id]) => [name, id]));
  for (const [at, picture] of local.entries()) {
    const name = picture.getAttribute("v:shapes") ?? "";
    const number = Number(/^_x0000_[is](\d+)$/.exec(shapeIds.get(name) ?? name)?.[1] ?? -1);
    const data = readRtfPicture(!name && ordered.length === local.length ? ordered[at] : numbered.get(number));
    numbered.delete(number);
    if (data) picture.setAttribute("src", data);
  }
}
