// Lets a quoted message keep its look, without giving it to the text around it.

/** One selector of a list: commas in brackets and strings belong to it. */
const SELECTOR = /(?:"(?:\\.|[^"\\])*"|\([^()]*\)|\\.|[^,])+/g;
/** What a selector begins with if it names the page, and the classes or the id that it asks of it. */
const PAGE = /^(?:html|:root|body)(?![\w-])([^\s>+~]*)(?:[\s>]+body(?![\w-])([^\s>+~]*))?/i;

function confineSelector(selector, box) {
  const page = PAGE.exec(selector);
  return page ? `${box}${page[1]}${page[2] ?? ""}${selector.slice(page[0].length)}` : `${box} ${selector}`;
}

/** Return plain rules and media queries so that they apply only within a box. @param {CSSRuleList} rules */
function confineRules(rules, box) {
  const confine = (rule) => {
    if (rule instanceof CSSMediaRule) return `@media ${rule.conditionText} { ${confineRules(rule.cssRules, box)} }`;
    if (!(rule instanceof CSSStyleRule)) return "";
    const selectors = rule.selectorText.match(SELECTOR).map((one) => confineSelector(one.trim(), box));
    return `${selectors.join(", ")} { ${rule.style.cssText} }`;
  };
  return [...rules].map(confine).filter(Boolean).join("\n");
}

/**
 * Move all that a document shows into a box, which takes the place of its page: it has the page's colours and
 * direction, and the document's rules apply only to it.
 * @param {Document} page
 * @param {string} name a class that nothing else has
 */
export function confineStyles(page, name) {
  const { body, documentElement } = page;
  const box = page.createElement("div");
  for (const [attribute, property] of [["bgcolor", "background-color"], ["text", "color"]]) {
    box.style.setProperty(property, (body.getAttribute(attribute) ?? "").replace(/^(?=[\da-f]{6}$)/i, "#"));
  }
  if (!box.style.length) box.removeAttribute("style");
  for (const one of [documentElement, body]) {
    for (const property of one.style) box.style.setProperty(property, one.style.getPropertyValue(property));
    for (const attribute of ["dir", "id"].filter((it) => one.hasAttribute(it))) {
      box.setAttribute(attribute, one.getAttribute(attribute));
    }
    box.classList.add(...one.classList, name);
  }
  for (const style of page.querySelectorAll("style")) {
    const sheet = new CSSStyleSheet();
    sheet.replaceSync(style.textContent);
    // A string in a rule must not end the element.
    style.textContent = confineRules(sheet.cssRules, `.${name}`).replaceAll("</", "<\\/");
    box.append(style);
  }
  while (body.firstChild) box.append(body.firstChild);
  return box;
}
