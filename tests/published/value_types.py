"""The types of the values in dictionaries that commands print. No class declares them, so mypy infers them.

`make check` runs this test, because mypy has just filled its cache there.
"""

import ast
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from twisted.trial import unittest

from tests.published.command_output import OUTPUTS, list_dictionaries, parse_printing_modules

TYPES_FILE: Final = Path(__file__).with_name("value_types.txt")
_REVEALED: Final = re.compile(r"""Revealed type is "tuple\[Literal\['(.+?)'\]\?, (.+)\]"$""", re.MULTILINE)


def list_value_types() -> set[str]:
    """Return a line for each key and type. mypy reads copies of the modules in which each value reveals its type."""
    with tempfile.TemporaryDirectory() as folder:
        for name, module in parse_printing_modules().items():
            for dictionary, keys in list_dictionaries(module):
                for index, key in keys.items():
                    label = ast.Constant(f"{OUTPUTS[name][0]} {key} beside {keys[min(keys)]}")
                    call = ast.Call(ast.Name("reveal_type"), [ast.Tuple([label, dictionary.values[index]])], [])
                    dictionary.values[index] = ast.Subscript(call, ast.Constant(1))
            Path(folder, f"revealed_{name.replace('.', '_')}.py").write_text(ast.unparse(module), "utf-8")
        command = [sys.executable, "-m", "mypy", "--no-color-output", folder]
        done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    if not (revealed := _REVEALED.findall(done.stdout)):
        raise RuntimeError(f"mypy has revealed no type: {done.stdout}{done.stderr}")
    return {f"{label}: {_simplify_type(kind)}" for label, kind in revealed}


def _simplify_type(kind: str) -> str:
    """Remove what JSON does not show: modules, the text of constants, the kind of a sequence, and order."""
    kind = re.sub(r"Literal\['.*?'\]\??", "str", kind)
    kind = re.sub(r"\b(tuple|Sequence)\b", "list", re.sub(r"\w+\.|, \.\.\.", "", kind))
    return kind if "[" in kind else " | ".join(sorted(set(kind.split(" | "))))


class ValueTypeTests(unittest.SynchronousTestCase):
    def test_no_value_of_a_printed_dictionary_changes_its_type(self) -> None:
        published, present = set(TYPES_FILE.read_text("utf-8").splitlines()), list_value_types()
        self.assertEqual(sorted(published - present), [], f"edit {TYPES_FILE.name} only if the JSON stays the same")
        self.assertEqual(sorted(present - published), [], "`make docs` adds new entries to the list")
