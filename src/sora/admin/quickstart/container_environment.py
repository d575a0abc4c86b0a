"""Turns the text of `/etc/sora/environment` into commands for the container's shell scripts.

The file has the form of systemd's `EnvironmentFile=` (systemd.exec(5)). A shell that ran it would take the spaces, `$`
and `&` of a password for its own syntax.
"""

import os
import re
import shlex
import sys
from typing import Final

from sora.admin.terminal import print_content

_QUOTED: Final = re.compile(r"""(?:'(?P<single>[^']*)'|"(?P<double>(?:[^"\\]|\\.)*)")[ \t]*""", re.DOTALL)
_ASSIGNMENT: Final = re.compile(
    rf"""
    ^[ \t]* (?:export[ \t]+)? (?P<name>[A-Za-z_][A-Za-z0-9_]*) [ \t]*=[ \t]*
    (?P<quoted>(?:{_QUOTED.pattern})*)
    (?P<plain>(?:[ \t]*(?:[^ \t\r\n\\]|\\.))*)  # up to the spaces that end the line
    """,
    re.DOTALL | re.MULTILINE | re.VERBOSE,
)


def _remove_quotes(part: re.Match[str]) -> str:
    return part["single"] if part["double"] is None else re.sub(r'\\(?:\n|(["\\`$]))', r"\1", part["double"])


def format_exports(text: str) -> str:
    """Return an `export` command for each assignment. Other lines are left out, as by systemd."""
    commands = []
    for line in _ASSIGNMENT.finditer(text):
        value = _QUOTED.sub(_remove_quotes, line["quoted"]) + re.sub(r"\\(?:\n|(.))", r"\1", line["plain"])
        commands.append(f"export {line['name']}={shlex.quote(value)}\n")
    return "".join(commands)


if __name__ == "__main__":
    print_content(os.fsencode(format_exports(os.fsdecode(sys.stdin.buffer.read()))))
