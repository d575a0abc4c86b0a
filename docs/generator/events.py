"""Makes `docs/reference/events.md` from the calls of loggers in the source, and the explanations in `events.toml`."""

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

import attrs
from docs.generator.markdown import make_table

import sora
from sora.observe.log import DROPPED

_LEVELS: Final = {
    **{level: level for level in ("debug", "info", "warn", "error", "critical")},
    "failure": "critical",
    "emit": "varies",
}
"""The level of an event, by the method of the logger."""
_LOGGER_CALL: Final = re.compile(rf"log\s*\.(?:{'|'.join(_LEVELS)})\(")
"""Finds the files that are worth parsing."""
_ABOUT_BUGS: Final = "Each of these events is a bug in sora, logged as critical with a traceback. Please report it."
_HEAD: Final = """\
# Events

Every event that the server can log. [Monitor](../operate/monitor.md#the-log) says where the log goes.

* The **name** stays the same when the text changes. It is `event` in JSON, the MSGID in syslog, and `SORA_EVENT` in
  journald.
* The words in braces are the **fields** of the event. JSON has them in `values`.
* If a failure to read or store something repeats, and its row gives no other advice, check the database.

`make docs` writes this page from the source and from `docs/generator/events.toml`.
"""


@attrs.frozen
class LoggedEvent:
    """An event as the source logs it."""

    name: str
    level: str
    text: str
    has_traceback: bool = False


@cache
def find_logged_events() -> tuple[LoggedEvent, ...]:
    """Return an event for each call of a logger. Raises `ValueError` if its name or text is no literal."""
    return tuple(_read_logged_events())


def _read_logged_events() -> Iterator[LoggedEvent]:
    yield LoggedEvent("log-dropped", "warn", DROPPED)
    for path in sorted(Path(sora.__file__).parent.rglob("*.py")):
        source = path.read_text("utf-8")
        if not _LOGGER_CALL.search(source):
            continue
        for node in ast.walk(ast.parse(source)):
            if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in _LEVELS):
                continue
            if ast.unparse(node.func.value).rpartition(".")[2] not in ("log", "_log"):
                continue
            method = node.func.attr
            name = next((keyword.value for keyword in node.keywords if keyword.arg == "event"), None)
            text = node.args[method == "emit"]
            if not (isinstance(name, ast.Constant) and isinstance(text, ast.Constant)):
                raise ValueError(f"{path}:{node.lineno}: an event needs a literal text and a literal `event=`")
            yield LoggedEvent(str(name.value), _LEVELS[method], str(text.value), method == "failure")


def read_explanations() -> dict[str, dict[str, str]]:
    """Return the explanations of events by subject and name."""
    return tomllib.loads(Path(__file__).with_name("events.toml").read_text("utf-8"))


def make_events_page() -> str:
    """Return the text of `docs/reference/events.md`."""
    events = {event.name: event for event in find_logged_events()}
    lines = _HEAD.splitlines()
    bugs = []
    for subject, explanations in read_explanations().items():
        rows = []
        for name, explanation in explanations.items():
            event = events[name]
            text = "“" + event.text.replace("<", "\\<") + "”"
            if event.has_traceback and not explanation:
                bugs.append((f"`{name}`", text))
            else:
                rows.append((f"`{name}`", event.level, text, explanation))
        lines += ["", f"## {subject}", "", *make_table(("name", "level", "text", "what to know"), rows)]
    lines += ["", "## Bugs", "", _ABOUT_BUGS, "", *make_table(("name", "text"), bugs)]
    return "\n".join(lines) + "\n"


PAGES: Final = {"docs/reference/events.md": make_events_page}
"""The function that makes the text of each page."""
