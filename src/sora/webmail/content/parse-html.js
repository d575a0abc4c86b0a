// Reads HTML as a document that runs no scripts and loads nothing. What is taken from it is copied element by element.

const FRAME = new URL("../frames/message.html", import.meta.url).pathname;
const PATIENCE = 20_000; // milliseconds that the frame may take
const policy = /** @type {any} */ (globalThis).trustedTypes?.createPolicy("sora", { createHTML: (text) => text });

/** @type {Promise<void> | null} */
let preparation = null;
/** @type {DOMParser} */
let parser;
/** @type {HTMLIFrameElement} */
let frame;

/** Whether a frame has its page, and not an error of the browser or of a proxy. @param {HTMLIFrameElement} loaded */
export function hasOwnPage(loaded) {
  return Boolean(loaded.contentDocument?.querySelector("meta[name=referrer]"));
}

/**
 * Load the frame whose parser is used: its policy allows the styles that messages have. Wait for it before parsing.
 * Without a connection the promise is rejected, and the next call tries again.
 */
export function prepareParser() {
  preparation ??= new Promise((resolve) => {
    frame = document.createElement("iframe");
    frame.sandbox.add("allow-same-origin");
    frame.hidden = true;
    frame.src = FRAME;
    frame.addEventListener("load", resolve);
    setTimeout(resolve, PATIENCE);
    document.documentElement.append(frame);
  }).then(() => {
    if (!hasOwnPage(frame)) {
      frame.remove();
      preparation = null;
      throw new TypeError(`cannot load ${FRAME}`);
    }
    parser = new /** @type {any} */ (frame.contentWindow).DOMParser();
  });
  return preparation;
}

/**
 * Return what a function makes of the empty document of that frame. Nothing in it is laid out or loads a background, but its
 * styles are computed, with the lengths as they are written.
 * @template T
 * @param {number} width in pixels, for media queries
 * @param {(page: Document) => T} use
 */
export function useHiddenFrame(width, use) {
  const page = frame.contentDocument;
  frame.style.cssText = `display: block; position: fixed; visibility: hidden; border: 0; width: ${width}px`;
  // The frame gets its size only with a layout of the page.
  frame.getBoundingClientRect();
  page.documentElement.style.setProperty("display", "none", "important");
  try {
    return use(page);
  } finally {
    page.adoptedStyleSheets = [];
    page.body = page.createElement("body");
    for (const name of page.documentElement.getAttributeNames()) page.documentElement.removeAttribute(name);
    frame.style.cssText = "";
  }
}

/** Return about the text of some HTML, for comparisons. It needs no frame. @param {string} markup */
export function removeTags(markup) {
  const text = markup.replace(/<!--[^]*?(-->|$)|<(style|script|title)\b[^]*?(<\/\2>|$)|<[a-z/!?][^>]*>?/gi, "");
  const escaped = text.replaceAll("<", "&lt;");
  return new DOMParser().parseFromString(policy ? policy.createHTML(escaped) : escaped, "text/html").body.textContent ?? "";
}

/**
 * Return HTML as a document that the page does not show.
 *
 * The fields of a form hide the form's properties of the same name, and named pictures those of the document. So forms
 * become plain boxes, and such names go, by functions that no name can hide.
 * @param {string} text
 * @param {DOMParser} [by] the parser of another frame
 */
export function parseHtml(text, by = parser) {
  const page = by.parseFromString(text, "text/html");
  const find = (selector) => Document.prototype.querySelectorAll.call(page, selector);
  for (const form of find("form")) {
    const box = Document.prototype.createElement.call(page, "div");
    for (const child of [...Reflect.get(Node.prototype, "childNodes", form)]) box.append(child);
    Element.prototype.replaceWith.call(form, box);
  }
  for (const one of find("embed, iframe, object")) one.remove();
  for (const picture of find("img[name]")) picture.removeAttribute("name");
  return page;
}

/** The styles of the elements that `insertChildren` has written. @type {WeakMap<Element, string>} */
const insertedStyles = new WeakMap();

/** Give inserted elements their styles, and remove what was only needed to insert them. */
function finishInsertion(isRedone = false) {
  for (const one of document.querySelectorAll("[contenteditable] :is([data-style], :not([style]), .temporary)")) {
    const style = one.dataset.style ?? (isRedone && insertedStyles.get(one));
    if (style) insertedStyles.set(one, (one.style.cssText = style));
    delete one.dataset.style;
    if (one.className === "temporary") one.remove();
  }
}

document.addEventListener("input", (event) => event.inputType === "historyRedo" && finishInsertion(true), { capture: true });

/** Write elements where the cursor is, so that the browser can undo it. @param {Element} element its children are written */
export function insertChildren(element) {
  // Chromium drops an element that fills a whole line which it joins with the present text. So it gets a neighbour.
  const spans = element.querySelector("p, div, li, br, h1, h2, h3") ? [...element.querySelectorAll("span[style]")] : [];
  for (const span of new Set([spans[0], spans.at(-1)])) {
    const neighbour = Object.assign(document.createElement("span"), { className: "temporary", textContent: "\u200b" });
    span?.before(neighbour);
  }
  // The page's policy drops styles that are written as markup.
  for (const one of element.querySelectorAll("[style]")) {
    one.dataset.style = one.getAttribute("style");
    one.removeAttribute("style");
  }
  const text = toHtml(element);
  document.execCommand("insertHTML", false, policy ? policy.createHTML(text) : text);
  finishInsertion();
  // Firefox puts the cursor behind the break of an empty last line.
  const { focusNode } = getSelection();
  if (focusNode?.nodeName === "DIV" && /^(<br>)+$/.test(toHtml(focusNode))) getSelection().collapse(focusNode, 0);
  document.activeElement?.dispatchEvent(new Event("input"));
}

/** Return the HTML of what is in an element. @param {Element} element */
export function toHtml(element) {
  // Safari has `getHTML` since version 18. Reading the other property makes no markup.
  return /** @type {any} */ (element).getHTML?.() ?? element.innerHTML;
}
