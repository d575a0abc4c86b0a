"""Reads and checks the webmail's translations."""

import re

from tests.unit.webmail.script_reading import TEXTS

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
