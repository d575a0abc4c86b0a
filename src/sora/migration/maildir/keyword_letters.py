"""Reads and writes `dovecot-keywords`, which maps letters in file names to keywords.

Each line is `<number> <keyword>`; 0 stands for the letter a. An export has the keywords for which no letter is left in
a file of its own. There, a line is a message's file name without sizes and flags, a tab, and its keywords.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sora.core.mailbox.flags import is_keyword
from sora.migration.maildir.file_names import KEYWORD_LETTERS
from sora.migration.safe_files import split_lines

FILE_NAME: Final = "dovecot-keywords"
FURTHER_FILE: Final = "sora-keywords"


def parse_keywords(data: bytes) -> tuple[dict[str, str], list[str]]:
    """Return the keywords by letter, and complaints about invalid keywords."""
    keywords: dict[str, str] = {}
    complaints = []
    for line in split_lines(data):
        number, _, word = line.strip().partition(" ")
        if not word or not (number.isascii() and number.isdecimal()) or int(number[:4]) >= len(KEYWORD_LETTERS):
            continue
        if is_keyword(word):
            keywords[KEYWORD_LETTERS[int(number)]] = word
        else:
            complaints.append(f"{word!a} is not a valid IMAP keyword")
    return keywords, complaints


def assign_letters(keywords: Iterable[str], before: dict[str, str]) -> dict[str, str]:
    """Return a letter for each keyword, by keyword in lower case.

    Keywords keep the letters that they have in `before`. If no letter is left, further keywords get none.
    """
    letters = {word.lower(): letter for letter, word in before.items()}
    free = [letter for letter in KEYWORD_LETTERS if letter not in before]
    for word in keywords:
        if word.lower() not in letters and free:
            letters[word.lower()] = free.pop(0)
    return letters


def format_keywords(keywords: dict[str, str]) -> bytes:
    """Return the content of `dovecot-keywords` for keywords by letter."""
    return "".join(f"{KEYWORD_LETTERS.index(letter)} {word}\n" for letter, word in sorted(keywords.items())).encode()


def format_further_keywords(keywords: Mapping[str, Sequence[str]]) -> bytes:
    """Return the content of `FURTHER_FILE` for keywords by file name."""
    return "".join(f"{name}\t{' '.join(words)}\n" for name, words in keywords.items()).encode()


def parse_further_keywords(data: bytes) -> dict[str, tuple[str, ...]]:
    """Return the valid keywords of `FURTHER_FILE` by file name."""
    rows = (line.rpartition("\t") for line in split_lines(data))
    return {name: tuple(filter(is_keyword, words.split())) for name, _, words in rows}
