"""Tells the languages of a message by the most frequent words of each language (ADR 33)."""

from collections.abc import Iterable
from typing import Final

LanguageSet = int
"""A bit for each language. Word indexes store such sets, so a change here needs a new `INDEX_FORMAT`."""

_FREQUENT_WORDS: Final = {
    "english": (
        "the and that this with you your have are not be it to would should if by please thanks attached "
        "our what can there about when been"
    ),
    "german": (
        "der die das und ist nicht den dem ein eine ich wir sie ihr ihre dein deine auf vom zum zur anbei bitte "
        "auch noch nach bei beim von zu aus sind wird kann habe einen oder aber uhr danke viele liebe"
    ),
    "dutch": (
        "het een van niet voor ik wij jij uw zijn dat ook naar bij aan heb heeft graag hierbij groet "
        "nog maar wel mijn jouw deze wordt uit uur bedankt groeten"
    ),
    "french": "le la aux qui est une et cette pour vous nous votre vos dans avec sur au ce sont voici merci bonjour",
    "spanish": "el la del que por para con una su sus como cuando pero muy este esta le adjunto gracias hola",
    "italian": "il la le che con una del della delle sono gli nel alla anche questo ecco allegato grazie ciao",
    "portuguese": "os das dos que para uma em ao como mais pelo pela seu sua foi segue anexo obrigado",
    "polish": "jest jak czy dla oraz przez ale od po tak tego tylko jako dobry pozdrawiam",
    # These have no stemmer here, but write compounds as one word.
    "scandinavian": "och og att det som inte ikke jag jeg har til med av af din ett hej hei",
    "finnish": "oli ovat olen mutta jos tai sinun kanssa kiitos hei terveisin",
    "hungarian": "az egy hogy nem meg csak volt vagy mint ezt azt kell kedves tisztelt",
}
"""Words without accents, because texts are compared as they are stored.

One word can decide about a short message. So the lists leave out what is also an everyday word or abbreviation in
German or Dutch, whose compounds would be missed: "um", "es", "will", "je", "al".
"""
_WORD_SETS: Final = [frozenset(words.encode().split()) for words in _FREQUENT_WORDS.values()]
_ALL_WORDS: Final = frozenset[bytes]().union(*_WORD_SETS)
_IS_ENGLISH: Final = {word: name == "english" for name, words in _FREQUENT_WORDS.items() for word in words.split()}
_ENOUGH_WORDS: Final = 3
SAMPLE_SIZE: Final = 65_536
"""Bytes of a subject, and of a body, that decide."""

LANGUAGE_BITS: Final = {language: 1 << number for number, language in enumerate(_FREQUENT_WORDS)}
ENGLISH: Final = LANGUAGE_BITS["english"]
ALL_LANGUAGES: Final = sum(LANGUAGE_BITS.values())
COMPOUNDING_LANGUAGES: Final = sum(
    LANGUAGE_BITS[language] for language in ("german", "dutch", "scandinavian", "finnish", "hungarian")
)


def detect_languages(*texts: bytes) -> LanguageSet:
    """Return the languages of texts in small letters; all languages if none of their words occurs.

    A language counts with three different words, or with at least half as many as any other has.
    """
    found = _ALL_WORDS.intersection(b" ".join([text[:SAMPLE_SIZE] for text in texts]).split())
    counts = [len(found & words) for words in _WORD_SETS]
    needed = min(_ENOUGH_WORDS, max(counts) / 2)
    return sum(1 << number for number, count in enumerate(counts) if count >= needed)


def is_mixed_with_english(languages: LanguageSet) -> bool:
    """Return whether a message is partly English, as with a quotation or a footer in another language."""
    return bool(languages & ENGLISH) and languages not in (ENGLISH, ALL_LANGUAGES)


def collect_foreign_words(words: Iterable[str]) -> set[str]:
    """Return the words outside the English passages of a text. Such a passage lies between frequent English words."""
    foreign = set[str]()
    passage: list[str] = []
    was_english: bool | None = None
    for word in words:
        if (is_english := _IS_ENGLISH.get(word)) is None:
            passage.append(word)
            continue
        if not is_english or was_english is False:
            foreign.update(passage)
        passage.clear()
        was_english = is_english
    return foreign if was_english else foreign.union(passage)
