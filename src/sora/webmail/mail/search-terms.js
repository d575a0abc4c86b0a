// The syntax of the search field: terms such as `word`, `"a phrase"` and `-from:bob`, with `OR` between alternatives.

const QUOTES = '"“”„«»「」';
const TERM = new RegExp(`(-(?=\\S))?(?:([a-z][a-z_]*):(?!//)(\\s*))?(?:[${QUOTES}]([^${QUOTES}]*)[${QUOTES}]?|(\\S*))`, "iuy");

/**
 * @typedef {object} Term
 * @property {string} typed as it stands in the field
 * @property {boolean} isExcluded
 * @property {string} name that of its filter, in lower case; empty for a word or a phrase
 * @property {string} value without quotation marks
 * @property {boolean} isPhrase
 */

/** Return the terms of a text in turn. `isFilter` tells whether a name is that of a filter. @returns {Term[]} */
function listTerms(query, isFilter) {
  const terms = [];
  for (let rest = query.trim(); rest; rest = rest.slice(terms.at(-1).typed.length).trimStart()) {
    TERM.lastIndex = 0;
    const [typed, minus = "", name = "", space, phrase, word] = TERM.exec(rest);
    const term = { typed, isExcluded: Boolean(minus), name: name.toLowerCase(), isPhrase: phrase !== undefined };
    term.value = (phrase ?? word).trim();
    // "Re: lunch" has no filter.
    const isWord = name && !isFilter(term.name) && (space || !term.value);
    terms.push(isWord ? { ...term, typed: `${minus}${name}:`, name: "", value: `${name}:`, isPhrase: false } : term);
  }
  return terms;
}

/**
 * Return the clauses of a text, all of which must hold; each has its alternatives. An operator that lacks a term
 * becomes a term with the name "operator".
 * @returns {Term[][]}
 */
export function readClauses(query, isFilter) {
  const terms = listTerms(query, isFilter);
  const isOperator = (term) => ["OR", "|", "AND", "NOT"].includes(term.typed);
  const clauses = [];
  let [isAlternative, isNegated] = [false, false];
  for (const [at, term] of terms.entries()) {
    const next = terms[at + 1];
    const isBetweenTerms = at > 0 && next && (!isOperator(next) || next.typed === "NOT");
    if (!isOperator(term)) {
      const read = isNegated ? { ...term, typed: `NOT ${term.typed}`, isExcluded: !term.isExcluded } : term;
      if (isAlternative) clauses.at(-1).push(read);
      else clauses.push([read]);
      [isAlternative, isNegated] = [false, false];
    } else if (term.typed === "NOT" && next && !isOperator(next)) isNegated = true;
    else if (term.typed !== "NOT" && isBetweenTerms) isAlternative = term.typed !== "AND";
    else clauses.push([{ ...term, name: "operator" }]);
  }
  return clauses;
}
