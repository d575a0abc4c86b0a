// What a search has found in subjects and texts (RFC 8621 5).

import { callEachUntil } from "../jmap/connection.js";
import { changed } from "../store.js";
import { hasWords } from "./search.js";

const MARKED = /<mark>(.*?)<\/mark>/gs;
const CHARACTERS = { "&amp;": "&", "&lt;": "<", "&gt;": ">" };

/** Read what was found in some of the Emails of a list. Nothing waits for it: the server has to read whole messages. */
export async function loadSnippets(list, emailIds) {
  if (!emailIds.length || !hasWords(list.filter)) return;
  try {
    const [answer] = await callEachUntil(list.requests?.signal, ["SearchSnippet/get", { filter: list.filter, emailIds }]);
    for (const one of answer.list ?? []) list.snippets.set(one.emailId, one);
    changed();
  } catch {
    // The list is complete without them.
  }
}

/** Return the parts of a snippet in turn, as texts: the second, the fourth and so on were searched. */
export function splitSnippet(snippet) {
  const unescape = (text) => text.replace(/&(?:amp|lt|gt);/g, (one) => CHARACTERS[one]);
  return snippet.split(MARKED).map(unescape);
}
