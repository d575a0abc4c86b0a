"""The stems of folded words, by the Snowball stemmers (ADR 33)."""

from functools import lru_cache
from typing import Final

from Stemmer import Stemmer

from sora.core.language.text import fold_letters

LANGUAGES: Final = ("english", "german", "dutch", "french", "spanish", "italian", "portuguese", "polish", "russian")
_ACCENTED_ENDINGS: Final = {
    "french": {"ees": "ées", "ee": "ée", "ites": "ités", "ite": "ité"},
    "portuguese": {"coes": "ção", "cao": "ção", "oes": "ão", "ao": "ão"},
    "polish": {"ow": "ów"},
}
"""Folding has removed accents, which the stemmers need in these frequent endings."""


@lru_cache(maxsize=32_768)
def find_stem(word: str, language: str) -> str:
    """Return the folded stem of a folded word in one of the `LANGUAGES`."""
    for ending, accented in _ACCENTED_ENDINGS.get(language, {}).items():
        if word.endswith(ending):
            word = word.removesuffix(ending) + accented
            break
    # Threads must not share a stemmer, and a new one costs little.
    return fold_letters(Stemmer(language).stemWord(word))
