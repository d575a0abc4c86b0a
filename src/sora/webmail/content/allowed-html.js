// The elements, attributes, links and pictures that foreign HTML may have, in a frame as in the editor.

import { readContentId } from "./content-ids.js";

/** Elements that stand on lines of their own. */
export const BLOCKS = new Set(
  `address article aside blockquote caption center dd details div dl dt figcaption figure footer h1 h2 h3 h4 h5 h6 header hr li
  main nav ol p pre section summary table tr ul`.split(/\s+/),
);
const OTHER_ELEMENTS = new Set(
  `a abbr b bdi bdo big br cite code col colgroup del dfn em font i img ins kbd mark q rp rt ruby s samp small span strike strong
  sub sup tbody td tfoot th thead time tt u var wbr`.split(/\s+/),
);
/** Elements that are left out with everything in them. Any other unknown element becomes a `span`. */
export const DROPPED = new Set(
  `applet audio base canvas embed frame frameset head iframe link math meta noframes object script select style svg template
  textarea title video`.split(/\s+/),
);
/** Attributes that only change the look. */
const LOOK_ATTRIBUTES =
  "align bgcolor border cellpadding cellspacing clear color face height hspace nowrap size valign vspace width".split(" ");
const ATTRIBUTES = new Set([
  ...LOOK_ATTRIBUTES,
  ..."alt colspan datetime dir hidden lang open reversed rowspan span start summary title type value".split(" "),
]);
const LINK = /^(https?|mailto|tel):/i;
const EMBEDDED = /^data:image\/(png|jpe?g|gif|webp|avif|bmp);base64,[a-z\d+/]+=*$/i;
const TRACKER_SIZE_MAX = 2; // pixels

/**
 * Return where a picture is: in a part of the message, in its address itself, or on the internet. Otherwise nothing is set.
 * @param {string} written
 * @returns {{cid?: string, embedded?: string, remote?: string}}
 */
export function readPictureAddress(written) {
  const address = written.trim().replace(/^\/\//, "https://");
  if (/^https?:\/\//i.test(address)) return { remote: address };
  const embedded = address.replace(/\s/g, "");
  return EMBEDDED.test(embedded) ? { embedded } : { cid: readContentId(address) };
}

/** @param {Element} from @param {Element} to */
export function copyAttributes(from, to) {
  for (const { name, value } of from.attributes) if (ATTRIBUTES.has(name)) to.setAttribute(name, value);
}

/** Return an empty copy of an element; null for a tracking pixel. @param {HTMLElement} from @param {Document} page */
function copyElement(from, page) {
  const name = from.localName;
  const copy = page.createElement(BLOCKS.has(name) || OTHER_ELEMENTS.has(name) ? name : "span");
  copyAttributes(from, copy);
  const target = from.getAttribute("href")?.trim() ?? "";
  if (name === "a" && LINK.test(target) && URL.canParse(target)) copy.setAttribute("href", target);
  if (name !== "img") return copy;
  const { cid = from.dataset.cid, embedded, remote } = readPictureAddress(from.dataset.remote ?? from.getAttribute("src") ?? "");
  if (cid) copy.dataset.cid = cid;
  if (embedded) copy.setAttribute("src", embedded);
  if (!remote || cid) return copy;
  copy.dataset.remote = remote;
  return ["width", "height"].some((side) => parseInt(from.getAttribute(side) ?? "", 10) <= TRACKER_SIZE_MAX) ? null : copy;
}

/**
 * Copy what is allowed of an element's content. The copies have no styles, classes or ids, and load nothing: a picture has
 * its address in `data-cid` or `data-remote`.
 * @param {Element} source
 * @param {Element} target
 * @param {(from: HTMLElement, copy: HTMLElement) => HTMLElement | null} adapt completes, replaces or drops an empty copy
 */
export function copyAllowed(source, target, adapt) {
  // A queue instead of recursion: mail may be nested deeply.
  const queue = [[source, target]];
  for (const [from, to] of queue) {
    for (const node of from.childNodes) {
      const element = /** @type {HTMLElement} */ (node);
      if (node.nodeType === Node.TEXT_NODE) to.append(node.nodeValue ?? "");
      if (node.nodeType !== Node.ELEMENT_NODE || DROPPED.has(element.localName)) continue;
      const copy = copyElement(element, target.ownerDocument);
      const adapted = copy && adapt(element, copy);
      if (adapted) queue.push([element, to.appendChild(adapted)]);
    }
  }
}
