// Makes links of the web and mail addresses in plain text and in HTML.

import { BLOCKS } from "./allowed-html.js";

// Chinese and Japanese put no space behind a link, so their punctuation ends it.
const WEB_ADDRESS = /\b(?:https?:\/\/|www\.|mailto:)[^\s<>"`“”«»、。〈-】〔-〛！（），．：；？［］｛｝｡-､]+/;
// A piece of an address is somebody else's address, so it is all or nothing.
const LOCAL_PART = /(?<![\wÀ-ž.+-]|[\wÀ-ž]['’&])\w[\w.+'&-]{0,63}/;
const DOMAIN = /(?:[\wÀ-ž-]{1,63}\.){1,10}(?:xn--[\w-]{1,59}|[a-z]{2,63})(?![\wÀ-ž])/;
const LINK = new RegExp(`${WEB_ADDRESS.source}|${LOCAL_PART.source}@${DOMAIN.source}`, "gi");
/** Ends of file names that are no top-level domains. */
const FILE_EXTENSION = /\.(png|jpe?g|gif|webp|avif|svg|ico|bmp|tiff?|heic|pdf|css|js|json|html?|txt|tgz|gz|service)$/i;
const CONTEXT = 200; // characters beside an address that can make it a part of something else
/** @type {Record<string, string>} */
const OPENING = { ")": "(", "]": "[", "}": "{" };
/** Elements at whose borders an address ends. */
const SEPARATE = [...BLOCKS, "td, th, br, img, sub, sup, s, del, strike, a[href], [style*=display]"].join();

/** Return a link without the punctuation behind it, except for brackets that it has opened. @param {string} text */
function trimLink(text) {
  /** @type {Record<string, number>} */
  const open = { "(": 0, "[": 0, "{": 0 };
  let end = 0;
  for (let at = 0; at < text.length; at += 1) {
    const letter = text[at];
    if (letter in open) open[letter] += 1;
    const isClosing = open[OPENING[letter]] > 0;
    if (isClosing) open[OPENING[letter]] -= 1;
    if (isClosing || !".,;:!?')]}’…،؛؟।".includes(letter)) end = at + 1;
  }
  return text.slice(0, end);
}

/**
 * Whether a part of a text only resembles a mail address: `logo@2x.png`, `sftp://sam@host.example`, `git@host.example:a/b`.
 * @param {string} text @param {number} start @param {number} end
 */
function isFileOrLogin(text, start, end) {
  const [before, after] = [text.slice(Math.max(0, start - CONTEXT), start), text.slice(end, end + CONTEXT)];
  return FILE_EXTENSION.test(text.slice(start, end)) || /:\/\/[\w.:%~/-]*$/.test(before) || /^:[\w~.-]*\//.test(after);
}

/** Return where the addresses of a text stand, and where they lead. @param {string} text */
export function findAddresses(text) {
  // In Markdown, these brackets stand between two addresses.
  return [...text.replaceAll("](", "] ").matchAll(LINK)].flatMap(({ 0: written, index: start }) => {
    const link = trimLink(written);
    const scheme = /^(https?:\/\/|mailto:)/i.test(link) ? "" : /^www\./i.test(link) ? "https://" : "mailto:";
    if (scheme === "mailto:" && isFileOrLogin(text, start, start + link.length)) return [];
    return /[.:]/.test(link) && URL.canParse(scheme + link) ? [{ start, end: start + link.length, href: scheme + link }] : [];
  });
}

/** Return the pieces of a text: strings, and links for its addresses. @param {string} text */
export function withLinks(text) {
  const parts = [];
  let done = 0;
  for (const { start, end, href } of findAddresses(text)) {
    const properties = { href, target: "_blank", rel: "noopener noreferrer", textContent: text.slice(start, end) };
    parts.push(text.slice(done, start), Object.assign(document.createElement("a"), properties));
    done = end;
  }
  return [...parts, text.slice(done)];
}

/** Return the texts outside of links, grouped into those that read as one. @param {Element} root */
function listPassages(root) {
  /** @type {Text[][]} */
  const passages = [[]];
  /** What is still to be read, the next one last; null ends a passage. @type {(Node | null)[]} */
  const waiting = [root];
  while (waiting.length) {
    const node = waiting.pop();
    const element = node?.nodeType === Node.ELEMENT_NODE ? /** @type {Element} */ (node) : null;
    if (node?.nodeType === Node.TEXT_NODE) passages.at(-1)?.push(/** @type {Text} */ (node));
    const isSeparate = element?.matches(SEPARATE);
    if (!node || isSeparate) passages.push([]);
    if (isSeparate) waiting.push(null);
    if (element && !element.matches("a[href]")) for (const child of [...element.childNodes].reverse()) waiting.push(child);
  }
  return passages;
}

/** Make links of the bare addresses in an element. If formats divide an address, each piece gets one. @param {Element} root */
export function linkAddresses(root) {
  const page = root.ownerDocument;
  for (const texts of listPassages(root)) {
    const addresses = findAddresses(texts.map((one) => one.data).join(""));
    let [next, offset] = [0, 0];
    for (const text of addresses.length ? texts : []) {
      const { data } = text;
      const pieces = page.createDocumentFragment();
      let done = 0;
      while (done < data.length && addresses[next]?.start < offset + data.length) {
        const { start, end, href } = addresses[next];
        const from = Math.max(0, start - offset);
        const link = Object.assign(page.createElement("a"), { href, textContent: data.slice(from, end - offset) });
        pieces.append(data.slice(done, from), link);
        done = end - offset;
        if (done <= data.length) next += 1;
      }
      if (done) text.replaceWith(pieces, data.slice(done));
      offset += data.length;
    }
  }
}
