"""A search finds the same words whether the stemmers are compiled or pure Python."""

import importlib
import re
from pathlib import Path

import snowballstemmer
from twisted.trial import unittest

import sora
from sora.core.stems import LANGUAGES, find_stem
from sora.core.text import fold_letters
from tests.support.long import long_test

TEXTS = Path(sora.__file__).parent / "webmail/texts"


def make_pure_stemmer(language: str) -> object:
    return getattr(importlib.import_module(f"snowballstemmer.{language}_stemmer"), f"{language.title()}Stemmer")()


class StemmerTests(unittest.SynchronousTestCase):
    @long_test
    def test_pure_and_compiled_stemmers_agree_on_the_words_of_all_translations(self) -> None:
        text = " ".join(path.read_text("utf-8") for path in TEXTS.rglob("*.js*"))
        words = set(re.findall(r"[^\W\d_]{3,}", fold_letters(text.lower())))
        self.assertGreater(len(words), 3_000)
        compiled = {(word, language): find_stem.__wrapped__(word, language) for word in words for language in LANGUAGES}
        self.patch(snowballstemmer, "stemmer", make_pure_stemmer)
        self.assertEqual([case for case, stem in compiled.items() if find_stem.__wrapped__(*case) != stem], [])
