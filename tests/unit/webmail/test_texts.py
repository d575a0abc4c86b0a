"""Checks that every language of the webmail has every text, with its placeholders and its forms for numbers."""

from collections import Counter

from twisted.trial import unittest

from tests.unit.webmail.script_reading import TEXTS, read_language, read_texts
from tests.unit.webmail.translations import LANGUAGES, find_fault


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
