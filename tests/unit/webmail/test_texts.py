"""Checks that every language of the webmail has every text, with its placeholders and its forms for numbers."""

import re
from collections import Counter

from twisted.trial import unittest

from tests.unit.webmail.script_reading import TEXTS, read_language, read_texts

LANGUAGES = sorted(folder.name for folder in TEXTS.iterdir() if folder.is_dir())
FORMS = {"pl": {"one", "few", "many", "other"}}
"""The forms that `Intl.PluralRules` names, where a language needs more than `one` and `other`."""


def list_placeholders(text: str) -> set[str]:
    return set(re.findall(r"\{(\w+)\}", text))


def find_fault(language: str, text: str | dict[str, str], english: str | dict[str, str]) -> str | None:
    """Return what is wrong with a translation."""
    wanted = list_placeholders(english if isinstance(english, str) else english["other"])
    needed = FORMS.get(language, {"one", "other"})
    if isinstance(text, dict) and set(text) != needed:
        return f"needs exactly the forms {sorted(needed)}"
    if isinstance(text, dict) and isinstance(english, str) and "count" not in wanted:
        return "has forms, but gets no count"
    if isinstance(text, str) and isinstance(english, dict):
        return "needs forms for numbers"
    for form, written in ({"other": text} if isinstance(text, str) else text).items():
        found = list_placeholders(written)
        # The form for one thing may name the number or leave it out.
        if not written.strip() or (found ^ wanted) - ({"count"} if form == "one" else set()):
            return f"needs a text with exactly the placeholders {sorted(wanted)}"
    return None


class WebmailTextTests(unittest.SynchronousTestCase):
    def test_every_webmail_language_has_the_same_files(self) -> None:
        areas = {path.stem for path in (TEXTS / "en").iterdir()}
        for language in LANGUAGES:
            files = {path.stem for path in (TEXTS / language).iterdir()}
            self.assertEqual(files, areas, language)

    def test_every_webmail_translation_defines_each_english_text_exactly_once(self) -> None:
        english = set(read_language("en"))
        for language in LANGUAGES:
            keys = Counter(key for path in (TEXTS / language).iterdir() for key, _ in read_texts(path))
            self.assertEqual(set(keys) ^ english, set(), language)
            self.assertEqual([key for key, count in keys.items() if count > 1], [], language)

    def test_every_webmail_translation_has_the_right_placeholders_and_plural_forms(self) -> None:
        english = read_language("en")
        faults = [
            f"{language}: {key} {fault}"
            for language in LANGUAGES
            for key, text in read_language(language).items()
            if key in english and (fault := find_fault(language, text, english[key]))
        ]
        self.assertEqual(faults, [])

    def test_translation_check_finds_wrong_placeholders_and_missing_plural_forms(self) -> None:
        files = {"one": "One file", "other": "{count} files"}
        self.assertIsNone(find_fault("fr", {"one": "{count} fichier", "other": "{count} fichiers"}, files))
        self.assertIsNotNone(find_fault("pl", {"one": "Plik", "other": "{count} pliku"}, files))
        self.assertIsNotNone(find_fault("fr", {"one": "Un fichier", "other": "Des fichiers"}, files))
        self.assertIsNotNone(find_fault("fr", "Bonjour {nom}", "Hello {name}"))
