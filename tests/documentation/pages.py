"""Reads the code blocks of the manual, and compares the outputs that it shows with real ones."""

import re
import textwrap
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
GUIDES: Final = tuple(sorted(page for folder in ("start", "operate") for page in (ROOT / "docs" / folder).glob("*.md")))
OMISSION: Final = "…"
"""A line with only this stands for any lines of an output."""
CLEAN_DEBIAN: Final = "on a clean Debian"
"""The note of blocks that `readme.py` and `upgrade.py` run."""
IN_CONTAINERS: Final = "in containers"
"""The note of blocks that `containers.py` runs."""
ON_MACHINES: Final = "on"
"""The note of blocks that `machines.py` runs."""

_BLOCK: Final = re.compile(
    r"^(?P<notes>(?: *<!-- .* -->\n)*)(?P<indent> *)```(?P<language>\w*)\n(?P<text>(?:.*\n)*?)(?P=indent)```\n",
    re.MULTILINE,
)
_NOTE: Final = re.compile(r"<!-- ([^:\n]*)(?:: (.*))? -->")
_VARIABLE_PARTS: Final = (
    re.compile(r'(?<="v=DKIM1; k=rsa; p=).*'),
    # Generated passwords and keys, and ids of Postfix, need not have a digit.
    re.compile(r"\b[a-z0-9]{5}(?:-[a-z0-9]{5}){3,}\b|(?<![\w/-])[\w+-]{32,}|\b[0-9A-F]{8,}\b"),
    re.compile(r"\b(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b"),
    re.compile(r"[\w+-]*\d[\w.,:+-]*(?: (?:[KMGT]i?B|B|bytes|m?s|seconds?|minutes?|days?)\b)?"),
)


@dataclass(frozen=True, kw_only=True)
class CodeBlock:
    """A fenced block of a page."""

    language: str
    text: str
    notes: dict[str, str]
    """The comments above the block, by the words before their colon."""
    span: tuple[int, int]
    """Where the text stands in the page."""
    indent: str
    output: "CodeBlock | None" = None
    """The block that shows what these commands print."""

    @property
    def answers(self) -> list[str]:
        """What the reader types at the questions of these commands."""
        return self.notes["answers"].split(", ") if "answers" in self.notes else []

    @property
    def preparation(self) -> str:
        """The script that runs before the block, and has its text as input; empty if there is none."""
        return f"{{ {self.notes['test']}; }} <<'END OF BLOCK'\n{self.text}END OF BLOCK" if "test" in self.notes else ""


def list_blocks(page: str) -> Iterator[CodeBlock]:
    """Yield the blocks of a page. An output is part of the commands above it."""
    matches = list(_BLOCK.finditer(page))
    while matches:
        match = matches.pop(0)
        block = _make_block(match)
        is_followed = (
            matches and matches[0]["language"] == "text" and not page[match.end() : matches[0].start()].strip()
        )
        yield replace(block, output=_make_block(matches.pop(0))) if block.language == "sh" and is_followed else block


def _make_block(match: re.Match[str]) -> CodeBlock:
    return CodeBlock(
        language=match["language"],
        text=re.sub(f"(?m)^{match['indent']}", "", match["text"]),
        notes=dict(_NOTE.findall(match["notes"])),
        span=match.span("text"),
        indent=match["indent"],
    )


def follow_block(block: CodeBlock, run_script: Callable[[str, list[str] | None], str]) -> None:
    """Run a block between the commands of its notes. `run_script` takes a script, and the answers for its terminal."""
    if block.preparation:
        run_script(block.preparation, None)
    if block.language == "sh":
        run_script(block.text, block.answers)
    if "then" in block.notes:
        run_script(block.notes["then"], None)


def list_shapes(output: str) -> list[str]:
    """Return the lines of an output with `#` for each part that differs between runs."""
    for pattern in _VARIABLE_PARTS:
        output = pattern.sub("#", output)
    return [" ".join(line.split()) for line in output.splitlines() if line.strip()]


def has_shape(printed: str, shown: str) -> bool:
    """Tell whether a real output has the shape that a page shows."""
    pattern = "".join(r"(?:.*\n)*?" if line == OMISSION else re.escape(f"{line}\n") for line in list_shapes(shown))
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in list_shapes(printed))) is not None


def write_outputs(page: Path, outputs: list[tuple[CodeBlock, str]]) -> None:
    """Replace the texts of blocks, which are in the order of the page."""
    text = page.read_text()
    for block, printed in reversed(outputs):
        text = text[: block.span[0]] + textwrap.indent(printed, block.indent) + text[block.span[1] :]
    page.write_text(text)
