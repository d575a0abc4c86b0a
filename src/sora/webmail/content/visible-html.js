// Turns HTML, as the page would show it, into elements for the editor, where no style sheet of a stranger may apply.
//
// The HTML is read into a frame, so the browser itself tells which rules win and what is hidden.

import { readPictureAddress } from "./allowed-html.js";
import { readHtml } from "./clean-html.js";
import { useHiddenFrame } from "./parse-html.js";
import { CONFINED_PROPERTY, simplify } from "./simple-html.js";

const RULES_MAX = 3_000;
/** Characters of declarations that are written into the elements of one message. Later elements keep only their own. */
const INLINED_MAX = 1_000_000;
const USUAL_WIDTH = 720; // pixels
const UNSEEN_SIZE_MAX = 1; // pixels
/** Values that mean something else outside of the message. An empty one is part of a shorthand with a variable. */
const DEPENDENT_VALUE = /^$|(var|calc|min|max|clamp|light-dark)\(|\d(rem|vw)\b/;
const PAGE_PROPERTY = /^(color|background-|font-|direction|line-height|text-(align|transform|wrap)|white-space)/;

/** Return the rules that apply in a frame. @param {CSSRuleList} rules @param {Window} view @returns {CSSStyleRule[]} */
function listRules(rules, view) {
  return /** @type {(CSSStyleRule | CSSMediaRule)[]} */ ([...rules]).flatMap((rule) => {
    if (!("media" in rule)) return "selectorText" in rule ? [rule] : [];
    return view.matchMedia(rule.conditionText).matches ? listRules(rule.cssRules, view) : [];
  });
}

/** @param {Document} page @param {string} selector @returns {Iterable<HTMLElement>} */
function findSelected(page, selector) {
  try {
    return /** @type {NodeListOf<HTMLElement>} */ (page.querySelectorAll(selector));
  } catch {
    // A style sheet can name a namespace, but a query cannot.
    return [];
  }
}

/** Return for each element the properties whose values depend on the message's style sheets. @param {Document} page */
function listDependentProperties(page) {
  /** @type {Map<HTMLElement, Set<string>>} */
  const found = new Map();
  for (const element of findSelected(page, "html, body, body *")) {
    const { style } = element;
    found.set(element, new Set([...style].filter((name) => DEPENDENT_VALUE.test(style.getPropertyValue(name)))));
  }
  if (page.body.hasAttribute("bgcolor")) found.get(page.body)?.add("background-color");
  if (page.body.hasAttribute("text")) found.get(page.body)?.add("color");
  let room = INLINED_MAX;
  const rules = listRules(page.adoptedStyleSheets[0].cssRules, /** @type {Window} */ (page.defaultView));
  for (const { selectorText, style } of rules.slice(0, RULES_MAX)) {
    const names = [...style].filter((name) => CONFINED_PROPERTY.test(name));
    for (const element of names.length && room > 0 ? findSelected(page, selectorText) : []) {
      for (const name of names) found.get(element)?.add(name);
      room -= names.length;
    }
  }
  return found;
}

/** Return the value of a property that means the same in an element. @param {CSSStyleDeclaration} style @param {string} name */
function readValue(style, name) {
  const value = style.getPropertyValue(name);
  // Browsers give this one in pixels, which larger text within the element would inherit.
  const factor = name === "line-height" ? parseFloat(value) / parseFloat(style.fontSize) : NaN;
  return Number.isFinite(factor) ? factor.toFixed(2) : value;
}

/** Return what nobody can see of an element: itself, or some of its children. @param {Element} element @returns {ChildNode[]} */
function listHiddenNodes(element) {
  const style = getComputedStyle(element);
  const isTiny = (/** @type {string} */ size) => size.endsWith("px") && parseFloat(size) <= UNSEEN_SIZE_MAX;
  const cutsContent = style.overflow !== "visible" && !/^(inline$|table)/.test(style.display);
  const isCut = cutsContent && [style.height, style.maxHeight, style.width, style.maxWidth].some(isTiny);
  const isInvisible = style.visibility !== "visible";
  if (style.display === "none" || (element.localName === "img" && (isInvisible || style.opacity === "0"))) return [element];
  if (isCut || style.opacity === "0") return [...element.childNodes];
  if (!isInvisible && !isTiny(style.fontSize) && !/^rgba\(.*, 0\)$/.test(style.color)) return [];
  return [...element.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE && node.nodeValue?.trim());
}

/** Write the styles of a document into its elements, and remove what is hidden. @param {Document} page */
function inlineStyles(page) {
  // All is read before anything is changed, so that the browser computes the styles only once.
  const hidden = [...page.body.querySelectorAll("*")].flatMap(listHiddenNodes);
  const declarations = [];
  let room = INLINED_MAX;
  for (const [element, names] of listDependentProperties(page)) {
    const style = getComputedStyle(element);
    for (const name of room > 0 ? names : []) {
      const value = readValue(style, name);
      room -= name.length + value.length;
      if (room > 0 && !(element === page.documentElement && name === "display")) declarations.push({ element, name, value });
    }
  }
  for (const { element, name, value } of declarations) element.style.setProperty(name, value);
  for (const node of hidden) node.remove();
}

/** Return the address of a background, unless the frame would take it for a path of this server. @param {string} address */
function keepAddress(address) {
  const { cid, embedded, remote } = readPictureAddress(address);
  return cid ? address : (embedded ?? remote);
}

/** Give the content of a page the page's colours, type and direction. @param {HTMLElement} content */
function inheritPage(content) {
  const page = content.ownerDocument;
  for (const { style } of [page.body, page.documentElement]) {
    for (const name of [...style].filter((one) => PAGE_PROPERTY.test(one) && !content.style.getPropertyValue(one))) {
      content.style.setProperty(name, style.getPropertyValue(name));
    }
  }
  if (page.dir) content.dir ||= page.dir;
}

/**
 * Return an element whose children are what the user sees of some HTML, ready for the editor.
 * @param {string} source
 * @param {(cid: string) => string | undefined} findPart returns where a picture of the message is, by its Content-ID
 * @param {(page: Document) => void} [adapt] changes the visible elements while their styles can be computed
 * @returns {HTMLElement}
 */
export function readVisibleHtml(source, findPart, adapt) {
  // A message can show other text on a narrow screen.
  const width = document.querySelector("iframe.mail")?.clientWidth || USUAL_WIDTH;
  return useHiddenFrame(width, (page) => {
    const { content } = readHtml(page, source, keepAddress);
    inlineStyles(page);
    inheritPage(content);
    adapt?.(page);
    return simplify(content.style.length || content.dir ? page.body : content, findPart);
  });
}
