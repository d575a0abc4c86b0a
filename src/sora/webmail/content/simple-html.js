// Confines HTML for the editor, which is a part of the page: nothing may load from elsewhere, or leave its place.

import { copyAllowed, readPictureAddress } from "./allowed-html.js";
import { STYLE_URL } from "./clean-html.js";

/** Properties that move nothing out of its place. */
export const CONFINED_PROPERTY = new RegExp(
  "^(color|opacity|direction|unicode-bidi|display|float|clear|order|box-sizing|table-layout|vertical-align|object-fit|tab-size" +
    "|(min-|max-|line-)?(width|height)|list-style-(type|position)|letter-spacing|word-break|overflow-(x|y|wrap)" +
    "|font-(family|size|style|weight|variant-caps)|text-(align|indent|transform|decoration-line|wrap-mode)" +
    "|background-(color|image|size|position.*|repeat.*)|(row|column)-gap" +
    "|(white-space|margin|padding|border(?!-image)|-webkit-border|flex|grid|align|justify).*)$",
);
/** Negative lengths, those that depend on the window, and functions that can load something or read the page around. */
const FOREIGN_VALUE = /(^|[\s(])-[\d.]|\d[sld]?v(h|w|b|i|max|min)\b|(?<!\b(rgba?|color|oklch|oklab|gradient|repeat|minmax))\(/i;
/** Elements that a screen reader would take for parts of the page. */
const LANDMARKS = "article, aside, footer, header, main, nav, section";
/** Names of classes that say what a part is. */
export const SIGNATURE = "signature";
export const QUOTATION = "quotation";

/** @typedef {(cid: string) => string | undefined} PartFinder returns where a picture of the message is, by its Content-ID */

/**
 * Return a copy of an element's children that the editor can show.
 * @param {Element} source
 * @param {PartFinder} findPart
 */
export function simplify(source, findPart) {
  const result = document.createElement("div");
  copyAllowed(source, result, (from, allowed) => {
    // The user would send its text and pictures without having seen them.
    if ((from.style?.display || (from.hidden && "none")) === "none") return null;
    allowed.hidden = false;
    const copy = allowed.matches(LANDMARKS) ? document.createElement("div") : allowed;
    if (allowed.dir) copy.dir = allowed.dir;
    if (copy instanceof HTMLImageElement) {
      const url = copy.dataset.cid && findPart(copy.dataset.cid);
      if (url) copy.src = url;
      if (!copy.src) delete copy.dataset.cid;
      if (!copy.src && !copy.dataset.remote && !copy.alt) return null;
    }
    return copyLook(from, copy, findPart);
  });
  for (const span of result.querySelectorAll("span:not([style], [dir], [data-background])")) {
    while (span.firstChild) span.before(span.firstChild);
    span.remove();
  }
  return result;
}

/** @param {HTMLElement} from @param {HTMLElement} copy @param {PartFinder} findPart */
function copyLook(from, copy, findPart) {
  for (const name of from.style) {
    const value = from.style.getPropertyValue(name);
    // Word hangs the marks of a list into its margin.
    const checked = name === "text-indent" ? value.replace(/^-/, "") : value;
    if (CONFINED_PROPERTY.test(name) && !FOREIGN_VALUE.test(checked)) copy.style.setProperty(name, value);
  }
  for (const one of [SIGNATURE, QUOTATION]) if (from.classList.contains(one)) copy.className = one;
  const address = from.dataset.background ?? [...from.style.backgroundImage.matchAll(STYLE_URL)][0]?.[1] ?? "";
  const { cid, embedded, remote } = readPictureAddress(address);
  const url = cid ? findPart(cid) : embedded;
  if (url) copy.style.backgroundImage = `url(${JSON.stringify(url)})`;
  if (remote || (cid && url)) copy.dataset.background = remote ?? address;
  return copy;
}

/** Give pictures the addresses by which recipients find them. @param {Element} body in a document that is not shown */
export function restorePictures(body) {
  for (const picture of body.querySelectorAll("img")) {
    const { cid, remote } = picture.dataset;
    const address = cid ? `cid:${encodeURI(cid)}` : remote;
    if (address) picture.setAttribute("src", address);
    for (const name of ["data-cid", "data-remote"]) picture.removeAttribute(name);
  }
  for (const box of /** @type {NodeListOf<HTMLElement>} */ (body.querySelectorAll("[data-background]"))) {
    box.style.backgroundImage = `url(${JSON.stringify(box.dataset.background)})`;
    delete box.dataset.background;
  }
}
