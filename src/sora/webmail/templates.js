// Templates: html`<p class=${kind}>${text}</p>` describes elements, and `render` changes only what differs.
// The fixed parts of a template are read here and built element by element. No text reaches the browser's HTML parser,
// so a value cannot become markup.

/** Draws nothing; as the value of an attribute, removes it. */
export const nothing = Symbol("nothing");

class Template {
  constructor(strings, values, isSvg) {
    if (!Array.isArray(strings.raw)) throw new TypeError("a template must be written as html`…`");
    Object.assign(this, { strings, values, isSvg });
  }
}

class KeyedList {
  /** @param {[unknown, unknown][]} entries keys and values */
  constructor(entries) {
    this.entries = entries;
  }
}

class LiveValue {
  constructor(value) {
    this.value = value;
  }
}

/** Describe elements. A value can be content, `name=`, `?boolean=`, `.property=`, `@event=`, or a `ref` in a tag. */
export const html = (strings, ...values) => new Template(strings, values, false);
/** Describe the elements inside of an `<svg>`. */
export const svg = (strings, ...values) => new Template(strings, values, true);
/** Describe a list whose items keep their elements as long as they keep their keys. */
export const repeat = (items, findKey, view) => new KeyedList([...items].map((item, at) => [findKey(item, at), view(item, at)]));
/** Describe content that gets new elements whenever its key changes. */
export const keyed = (key, value) => new KeyedList([[key, value]]);
/** Compare a value with the element's present one, which the user may have changed, instead of the last one drawn. */
export const live = (value) => new LiveValue(value);
/** Pass the element to a function: before it is in the page, and undefined when it leaves. */
export const ref = (receiver) => ({ receiver });

// ---------------------------------------------------------------- reading templates

const HOLE = "\0"; // stands for a value
const SVG = "http://www.w3.org/2000/svg";
const TOKEN = /<\/([\w-]+)\s*>|<([a-z][\w-]*)((?:"[^"]*"|[^"<>])*?)(\/?)>|([^<]+)|</gi;
const ATTRIBUTE = /([^\s=]+)(?:=(?:"([^"]*)"|(\S+)))?/g;
const WITHOUT_END = new Set(["br", "col", "embed", "hr", "img", "input", "source", "track", "wbr"]);
const CODE_ELEMENT = /^(?:script|style)$/i;
const CODE_ATTRIBUTE = /^\.?(?:on|srcd)|html$/i;
const URL_ATTRIBUTE = /^(?:(?:xlink:)?href|src|(?:form)?action|data)$/i;
const ENTITIES = { amp: "&", gt: ">", lt: "<", nbsp: "\u00a0", quot: '"' };

/** What was read of each template in the source. */
const patterns = new WeakMap();

function decodeEntities(text) {
  return text.replace(/&(\w+);/g, (written, name) => ENTITIES[name] ?? written);
}

/** Return all nodes below one, in the order of the document. */
function listNodes(root) {
  const walker = document.createTreeWalker(root);
  const nodes = [];
  while (walker.nextNode()) nodes.push(walker.currentNode);
  return nodes;
}

/** Set the fixed attributes of an element, and add the others to `holes`. */
function readAttributes(element, source, holes, refuse) {
  for (const [written, name, quoted, bare] of source.matchAll(ATTRIBUTE)) {
    const texts = decodeEntities(quoted ?? bare ?? "").split(HOLE);
    const add = (bind) => holes.push({ node: element, count: Math.max(1, texts.length - 1), bind });
    if (written === HOLE) add((node) => new ReferenceBinding(node));
    else if (name.includes(HOLE) || CODE_ATTRIBUTE.test(name)) refuse(`the attribute ${name} is not allowed`);
    else if (texts.length === 1) element.setAttribute(name, texts[0]);
    else if (name[0] === "@") add((node) => new EventBinding(node, name.slice(1)));
    else add((node) => new AttributeBinding(node, name, texts));
  }
}

/** Return the nodes of a template without values, and for each hole its node's position and what fills it. */
function readPattern({ strings, isSvg }) {
  const source = strings.join(HOLE);
  const refuse = (reason) => {
    throw new SyntaxError(`${reason} in the template ${source.replaceAll(HOLE, "…").slice(0, 200)}`);
  };
  // The document of a <template> loads no pictures or frames.
  const { content } = document.createElement("template");
  const page = content.ownerDocument;
  const holes = [];
  let parent = content;
  for (const [, ended, begun, attributes, slash, text] of source.matchAll(TOKEN)) {
    if (text) {
      for (const [at, piece] of text.split(HOLE).entries()) {
        if (at) {
          const node = parent.appendChild(page.createComment(""));
          parent.append(page.createComment(""));
          holes.push({ node, count: 1, bind: (start) => new Slot(start, start.nextSibling) });
        }
        if (piece) parent.append(decodeEntities(piece));
      }
    } else if (begun) {
      if (CODE_ELEMENT.test(begun)) refuse(`<${begun}> is not allowed`);
      const isDrawing = isSvg || begun === "svg" || parent.namespaceURI === SVG;
      const element = parent.appendChild(isDrawing ? page.createElementNS(SVG, begun) : page.createElement(begun));
      readAttributes(element, attributes, holes, refuse);
      if (!slash && !WITHOUT_END.has(begun)) parent = element;
    } else if (ended && ended === parent.localName) parent = parent.parentNode;
    else refuse(ended ? `</${ended}> closes nothing` : "< begins no tag");
  }
  if (parent !== content) refuse(`<${parent.localName}> is not closed`);
  const nodes = listNodes(content);
  return { content, holes: holes.map(({ node, count, bind }) => ({ position: nodes.indexOf(node), count, bind })) };
}

// ---------------------------------------------------------------- values in tags

/** Whether a browser would run an address. It skips spaces and control characters in the scheme. */
function isScriptUrl(value) {
  return /^javascript:/i.test(String(value).replace(/[\0- ]/g, ""));
}

class AttributeBinding {
  last = nothing;

  /** `texts` stand around the values, as in `class="row ${kind}"`. */
  constructor(element, name, texts) {
    const sign = ".?".includes(name[0]) ? name[0] : "";
    Object.assign(this, { element, sign, name: name.slice(sign.length), texts });
    this.isWhole = texts.length === 2 && !texts.join("");
  }

  join(values) {
    if (values.includes(nothing)) return nothing;
    return this.texts.reduce((joined, text, at) => `${joined}${values[at - 1] ?? ""}${text}`);
  }

  set(...values) {
    const { element, sign, name } = this;
    const isLive = values[0] instanceof LiveValue;
    const given = isLive ? values[0].value : this.isWhole ? values[0] : this.join(values);
    if (!isLive && given === this.last) return;
    this.last = given;
    const value = given === nothing ? undefined : given;
    if (URL_ATTRIBUTE.test(name) && isScriptUrl(value ?? "")) element.removeAttribute(name);
    else if (sign === "?") element.toggleAttribute(name, Boolean(value));
    else if (sign === ".") {
      // Setting the same text again would move the cursor.
      if (!isLive || element[name] !== value) element[name] = value;
    } else if (given === nothing) element.removeAttribute(name);
    else element.setAttribute(name, value ?? "");
  }
}

class EventBinding {
  constructor(element, type) {
    element.addEventListener(type, this);
  }

  set(listener) {
    this.listener = listener;
  }

  handleEvent(event) {
    if (typeof this.listener === "function") this.listener.call(event.currentTarget, event);
  }
}

/** The element that each receiver was given last. */
const referred = new WeakMap();

class ReferenceBinding {
  constructor(element) {
    this.element = element;
  }

  set(reference) {
    if (reference?.receiver === this.receiver) return;
    this.release();
    this.receiver = reference?.receiver;
    if (this.receiver) this.pass(this.element);
  }

  release() {
    if (referred.get(this.receiver) === this.element) this.pass(undefined);
  }

  pass(element) {
    const { receiver } = this;
    referred.set(receiver, element);
    receiver(element);
  }
}

// ---------------------------------------------------------------- values as content

/** Return the longest rising sequence within some numbers. */
function findRising(numbers) {
  // For each length, the sequence of that length with the smallest end, as a chain from its end.
  const ends = [];
  for (const number of numbers) {
    let [low, high] = [0, ends.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ends[middle].number < number) low = middle + 1;
      else high = middle;
    }
    ends[low] = { number, before: ends[low - 1] };
  }
  const rising = new Set();
  for (let link = ends.at(-1); link; link = link.before) rising.add(link.number);
  return rising;
}

/** The content between two comments. */
class Slot {
  /** What is drawn: `nothing`, `Text`, `KeyedList`, the strings of a template, or a node that was given. */
  kind = nothing;
  /** The bindings of the template, or the slots of the list. */
  parts = [];

  constructor(start, end) {
    this.start = start;
    this.end = end;
  }

  /** Return a new slot in an element, before one of its nodes or at its end. */
  static insert(parent, next) {
    const [start, end] = [0, 1].map(() => parent.insertBefore(document.createComment(""), next));
    return new Slot(start, end);
  }

  set(value) {
    if (value instanceof Template) this.setTemplate(value);
    else if (value instanceof KeyedList) this.setList(value.entries);
    else if (value === nothing || (value ?? "") === "") this.changeKind(nothing);
    else if (value instanceof Node) this.setNode(value);
    else if (typeof value === "object" && Symbol.iterator in value) this.setList([...[...value].entries()]);
    else this.setText(String(value));
  }

  /** Empty the slot unless it has content of this kind. Return whether it was emptied. */
  changeKind(kind) {
    if (kind === this.kind) return false;
    this.release();
    while (this.start.nextSibling !== this.end) this.start.nextSibling.remove();
    Object.assign(this, { kind, parts: [] });
    return true;
  }

  release() {
    for (const part of this.parts) part.release?.();
  }

  setNode(node) {
    if (this.changeKind(node)) this.end.before(node);
  }

  setText(text) {
    if (this.changeKind(Text)) this.end.before((this.textNode = new Text(text)));
    else if (text !== this.text) this.textNode.data = text;
    this.text = text;
  }

  setTemplate(template) {
    const { strings, values } = template;
    if (!patterns.has(strings)) patterns.set(strings, readPattern(template));
    const { content, holes } = patterns.get(strings);
    const fresh = this.changeKind(strings) ? document.importNode(content, true) : null;
    if (fresh) {
      const nodes = listNodes(fresh);
      this.parts = holes.map(({ position, bind }) => bind(nodes[position]));
    }
    try {
      let used = 0;
      for (let at = 0; at < holes.length; at++) {
        const { count } = holes[at];
        if (count === 1) this.parts[at].set(values[used++]);
        else this.parts[at].set(...values.slice(used, (used += count)));
      }
    } finally {
      // Frames and pictures begin to load when they enter the page, so they get their attributes first.
      if (fresh) this.end.before(fresh);
    }
  }

  /** Draw a list. As few items as possible move, because an element that moves loses its focus and a frame its content. */
  setList(entries) {
    this.changeKind(KeyedList);
    const before = this.parts;
    const unused = new Map(before.map((slot, at) => [slot.key, at]));
    const origins = entries.map(([key]) => {
      const origin = unused.get(key);
      unused.delete(key);
      return origin;
    });
    const kept = new Set(origins.filter((origin) => origin !== undefined));
    for (const [at, slot] of before.entries()) if (!kept.has(at)) slot.remove();
    const staying = findRising(kept);
    let last = this.start;
    this.parts = entries.map(([key], at) => {
      const slot = before[origins[at]] ?? Object.assign(Slot.insert(last.parentNode, last.nextSibling), { key });
      if (kept.has(origins[at]) && !staying.has(origins[at])) slot.moveAfter(last);
      last = slot.end;
      return slot;
    });
    for (const [at, [, value]] of entries.entries()) this.parts[at].set(value);
  }

  moveAfter(node) {
    const nodes = [this.start];
    while (nodes.at(-1) !== this.end) nodes.push(nodes.at(-1).nextSibling);
    node.after(...nodes);
  }

  remove() {
    this.changeKind(nothing);
    this.start.remove();
    this.end.remove();
  }
}

const roots = new WeakMap();

/** Draw a value at the end of an element; later calls change what was drawn there. */
export function render(value, container) {
  if (!roots.has(container)) roots.set(container, Slot.insert(container, null));
  roots.get(container).set(value);
}
