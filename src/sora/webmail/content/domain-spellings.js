// The two spellings of a domain with letters beyond ASCII: müller.example, and xn--mller-kva.example (RFC 5890).

/** An address or a domain, also the first part of an address. */
const WITH_DOMAIN = /^(\S*@|(?=.*\.))([^\s@/:?#%\\]+)$/;
const A_LABEL = /^xn--(?:([a-z0-9-]*)-)?([a-z0-9]+)$/i;
/** The parameters of Punycode (RFC 3492 5). */
const [BASE, T_MIN, T_MAX, SKEW, DAMP, FIRST_BIAS, FIRST_CODE] = [36, 1, 26, 38, 700, 72, 128];
const CODE_MAX = 0x10ffff;

/** @param {number} delta @param {number} count @param {boolean} isFirst */
function adaptBias(delta, count, isFirst) {
  let [rest, bias] = [Math.floor(delta / (isFirst ? DAMP : 2)), 0];
  rest += Math.floor(rest / count);
  for (; rest > ((BASE - T_MIN) * T_MAX) / 2; bias += BASE) rest = Math.floor(rest / (BASE - T_MIN));
  return bias + Math.floor(((BASE - T_MIN + 1) * rest) / (rest + SKEW));
}

/** Return a label in Unicode (RFC 3492 6.2), which browsers do not offer. A malformed one stays. @param {string} label */
function decodeLabel(label) {
  const [, plain = "", encoded] = A_LABEL.exec(label) ?? [];
  if (!encoded) return label;
  // Punycode counts the letters before the digits.
  const [letters, digits] = [[...plain], [...encoded].map((one) => (parseInt(one, BASE) + 26) % BASE)];
  for (let [code, bias, place] = [FIRST_CODE, FIRST_BIAS, 0]; digits.length; place += 1) {
    const before = place;
    for (let [weight, step, isLast] = [1, BASE, false]; !isLast; step += BASE) {
      const [digit, threshold] = [digits.shift(), Math.min(T_MAX, Math.max(T_MIN, step - bias))];
      if (digit === undefined) return label;
      [place, weight, isLast] = [place + digit * weight, weight * (BASE - threshold), digit < threshold];
    }
    const count = letters.length + 1;
    bias = adaptBias(place - before, count, before === 0);
    [code, place] = [code + Math.floor(place / count), place % count];
    if (!(code <= CODE_MAX)) return label;
    letters.splice(place, 0, String.fromCodePoint(code));
  }
  return letters.join("");
}

/** Return an address or a domain with its umlauts. Show only trusted ones so: a domain can imitate another. */
export function decodeDomain(/** @type {string} */ text) {
  return text.replace(/[^@]*$/, (domain) => domain.split(".").map(decodeLabel).join("."));
}

/** Return a text, and its other spelling if it is an address or a domain that has one. @param {string} text */
export function listDomainSpellings(text) {
  const [, local, domain] = WITH_DOMAIN.exec(text) ?? [];
  if (!domain) return [text];
  if (/^[!-~]*$/.test(domain)) return [...new Set([text, decodeDomain(text)])];
  return URL.canParse(`http://${domain}`) ? [text, local + new URL(`http://${domain}`).hostname] : [text];
}
