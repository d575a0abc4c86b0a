// The initials of a person on a colour of their own.

import { removeHonorifics } from "../content/honorifics.js";
import { html } from "../templates.js";

const HUES = 12;
const READ_MAX = 200; // characters of a name or an address
/** Scripts in which one character says enough, or in which two would join to a word. */
const SINGLE = /[\p{sc=Han}\p{sc=Hangul}\p{sc=Hiragana}\p{sc=Katakana}\p{sc=Arabic}]/u;

/** Return the first letter of each word, without remarks in brackets and without the domain of an address. */
function listFirstLetters(text) {
  const name = removeHonorifics(text.slice(0, READ_MAX).replace(/\([^)]*\)|\[[^\]]*\]|[@+]\S*/g, "").trim());
  const [family, given] = name.split(",");
  const words = (given ? `${given} ${family}` : name).split(/[\s._]+/);
  return words.map((word) => /[\p{L}\p{N}]\p{M}{0,2}/u.exec(word)?.[0]).filter(Boolean);
}

/** Return one or two letters for a person. @param {{name?: string | null, email?: string}} [person] */
export function findInitials(person) {
  const letters = [person?.name, person?.email].map((text) => listFirstLetters(text ?? "")).find((found) => found.length);
  if (!letters) return "?";
  return (letters.length > 1 && !SINGLE.test(letters[0]) ? letters[0] + letters.at(-1) : letters[0]).toUpperCase();
}

/** Return the hue of an address. The name has no part in it, so a stranger who takes a known name keeps another colour. */
function findHue(address) {
  let sum = 0;
  for (const character of address.slice(0, READ_MAX).toLowerCase()) sum = (sum * 31 + character.codePointAt(0)) % 9973;
  return (sum % HUES) * (360 / HUES);
}

/** Return the picture of a person. Its letters come from the style sheet, so they are not read out, found or copied. */
export function avatar(person) {
  return html`<span class="avatar" aria-hidden="true" data-initials=${findInitials(person)}
    .style=${`--hue: ${findHue(person?.email ?? "")}`}></span>`;
}
