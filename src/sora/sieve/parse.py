"""Parses a script into commands, tests and arguments (RFC 5228 8), without knowing their names."""

import codecs
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final, NoReturn

import attrs

from sora.core.errors import SoraError
from sora.core.limits import SIEVE_NESTING_MAX, SIEVE_NODES_MAX, SIEVE_NUMBER_MAX, SIEVE_STRINGS_MAX
from sora.core.toolkit.value import value


@attrs.frozen(order=True)
class ScriptMistake:
    """A mistake in a script's text. Lines and columns count from 1."""

    line: int
    column: int
    message: str

    def __str__(self) -> str:
        return f"line {self.line}, column {self.column}: {self.message}"


class ScriptInvalid(SoraError):
    """The script cannot be compiled; `mistakes` has all that were found, in the order of the text."""

    def __init__(self, mistakes: Iterable[ScriptMistake]) -> None:
        self.mistakes = tuple(sorted(mistakes))
        super().__init__("\n".join(str(mistake) for mistake in self.mistakes))


class ScriptFailed(SoraError):
    """A script failed while it ran; its message is then kept (RFC 5228 2.10.6)."""

    def __init__(self, line: int, message: str) -> None:
        self.line = line
        super().__init__(f"line {line}: {message}" if line else message)


class BudgetExceeded(ScriptFailed):
    """A script has used all its time or work."""


_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""Byte-order marks, the longer ones first, because UTF-32's begins with UTF-16's."""


def decode_script(octets: bytes) -> tuple[str, str | None]:
    """Return a script's text with LF as line break, and a warning if its encoding was guessed.

    Scripts are UTF-8 (RFC 5228 2.1). UTF-16 and UTF-32 are recognised by their marks; other text that is not UTF-8 is
    read as windows-1252. Raises `ScriptInvalid` for what is not text.
    """
    warning = None
    for mark, name in _BYTE_ORDER_MARKS:
        if octets.startswith(mark):
            text = _decode_marked(octets[len(mark) :], name)
            break
    else:
        try:
            text = octets.decode()
        except UnicodeDecodeError as error:
            line = octets.count(b"\n", 0, error.start) + 1
            text = octets.decode("cp1252", "replace")
            warning = f"line {line}: not in UTF-8, read as windows-1252"
    if (at := text.find("\0")) >= 0:
        line = text.count("\n", 0, at) + 1
        raise ScriptInvalid([ScriptMistake(line, at - text.rfind("\n", 0, at), "the script contains a NUL byte")])
    return text.replace("\r\n", "\n").replace("\r", "\n"), warning


def find_encoding(octets: bytes) -> tuple[bytes, str]:
    """Return a script's byte-order mark, which may be empty, and the encoding in which `decode_script` reads it."""
    for mark, name in _BYTE_ORDER_MARKS:
        if octets.startswith(mark):
            return mark, name
    return b"", "utf-8" if decode_script(octets)[1] is None else "cp1252"


def _decode_marked(octets: bytes, name: str) -> str:
    try:
        return octets.decode(name)
    except UnicodeDecodeError as error:
        raise ScriptInvalid(
            [ScriptMistake(1, 1, f"the script is marked as {name.upper()}, but byte {error.start} is invalid")]
        ) from None


_TOKEN: Final = re.compile(
    r"""(?>(?:[ \t\n]++|\#[^\n]*+|/\*(?s:.*?)\*/)*)
    (?:(?P<mark>[\[\](){},;])
    |"(?P<string>(?>[^"\\]++|\\.)*+)"
    |(?P<multiline>text:[ \t]*+(?:\#[^\n]*+)?\n(?P<lines>(?>(?:(?!\.(?:\n|\Z))[^\n]*+\n)*))\.(?:\n|\Z))
    |(?P<unclosed>text:[ \t]*+(?:\#[^\n]*+)?\n)
    |(?P<number>[0-9]++[KMG]?(?![A-Z0-9_]))
    |(?P<tag>:[A-Z_][A-Z0-9_]*+)
    |(?P<name>[A-Z_][A-Z0-9_]*+)
    |(?P<end>\Z)
    |(?P<unreadable>.))""",
    re.X | re.S | re.I,
)
"""A token after blanks and comments."""
_ESCAPED_CHARACTER: Final = re.compile(r"\\(.)", re.S)
_UNITS: Final = {"": 1, "K": 1024, "M": 1024**2, "G": 1024**3}


@value
class NumberToken:
    """A number, multiplied by its unit."""

    value: int
    at: int


@value
class StringList:
    """A string or a list of strings."""

    values: tuple[str, ...]
    at: int
    places: tuple[int, ...]
    """The offset of each string."""
    is_list: bool = False


@value
class TagToken:
    """The name of an option in lower case, with its colon."""

    name: str
    at: int


Argument = NumberToken | StringList | TagToken


@attrs.define
class SyntaxNode:
    """A command or a test. `at` is its offset in the text, as in all syntax classes."""

    name: str
    at: int
    arguments: list[Argument] = attrs.field(factory=list)
    tests: list[SyntaxNode] = attrs.field(factory=list)
    block: list[SyntaxNode] | None = None


class ScriptText:
    """A script's text, with the lines of offsets."""

    def __init__(self, text: str) -> None:
        self.text = text

    @cached_property
    def _line_ends(self) -> list[int]:
        return [match.start() for match in re.finditer("\n", self.text)]

    def find_line(self, at: int) -> int:
        """Return the line of an offset."""
        return bisect_left(self._line_ends, at) + 1

    def make_mistake(self, at: int, message: str) -> ScriptMistake:
        """Return a mistake with its line and column."""
        return ScriptMistake(self.find_line(at), at - self.text.rfind("\n", 0, at), message)


def parse_script(text: ScriptText, start: int = 0, end: int | None = None) -> list[SyntaxNode]:
    """Return the commands of a script, or of a part of it that has complete commands.

    Raises `ScriptInvalid` at the first syntax error.
    """
    return _ScriptParser(text, start, len(text.text) if end is None else end).read_commands(0)


def find_token_end(text: ScriptText, at: int) -> int:
    """Return the offset after the token that begins at an offset."""
    return next(_TOKEN.finditer(text.text, at)).end()


def _read_tokens(source: ScriptText, start: int, end: int) -> Iterator[tuple[str, str, int]]:
    """Yield the kind, value and offset of each token. Raises `ScriptInvalid` at the first that is invalid."""
    for match in _TOKEN.finditer(source.text, start, end):
        kind = match.lastgroup or ""
        value, at = match[kind], match.start(kind)
        if kind == "mark":
            yield value, value, at
        elif kind == "string":
            if "\\" in value:
                value = _ESCAPED_CHARACTER.sub(r"\1", value)
            yield kind, value.replace("\n", "\r\n"), at - 1
        elif kind in ("name", "tag"):
            yield kind, value.lower(), at
        elif kind == "multiline":
            # A line that begins with a dot has one more (RFC 5228 2.4.2).
            yield "string", ("\n" + match["lines"]).replace("\n..", "\n.")[1:].replace("\n", "\r\n"), at
        elif kind == "unclosed":
            raise ScriptInvalid(
                [source.make_mistake(at, "this multi-line text has no end: add a line with only a dot")]
            )
        elif kind == "unreadable":
            raise ScriptInvalid([source.make_mistake(at, _explain_unreadable(source.text, at))])
        else:
            yield kind, value, at


def _explain_unreadable(text: str, at: int) -> str:
    if text[at] == '"':
        return 'this string has no closing quotation mark (")'
    if text.startswith("/*", at):
        return "this comment has no end (*/)"
    if text[at] in "“”„«»":
        return 'strings must be in straight quotation marks (")'
    if text[at].isdigit():
        return "a number must end in a digit, or in K, M or G"
    return f"{text[at]!r} has no meaning here"


class _ScriptParser:
    """A recursive parser with one token of lookahead. Nesting is limited, and so is the recursion."""

    def __init__(self, text: ScriptText, start: int, end: int) -> None:
        self._text = text
        self._tokens = _read_tokens(text, start, end)
        self._node_count = 0
        self._advance()

    def _fail(self, at: int, message: str) -> NoReturn:
        raise ScriptInvalid([self._text.make_mistake(at, message)])

    def _advance(self) -> None:
        self.kind, self.value, self.at = next(self._tokens)

    def _begin_node(self) -> SyntaxNode:
        self._node_count += 1
        if self._node_count > SIEVE_NODES_MAX:
            self._fail(self.at, f"the script has more than {SIEVE_NODES_MAX} commands and tests")
        node = SyntaxNode(self.value, self.at)
        self._advance()
        return node

    def read_commands(self, depth: int) -> list[SyntaxNode]:
        """Read commands up to the end of the block or script."""
        commands = []
        while self.kind == "name":
            node = self._begin_node()
            self._read_arguments(node, depth)
            if self.kind == "{":
                opened = self.at
                if depth >= SIEVE_NESTING_MAX:
                    self._fail(opened, f"more than {SIEVE_NESTING_MAX} levels of nested blocks")
                self._advance()
                node.block = self.read_commands(depth + 1)
                if self.kind != "}":
                    self._fail(opened, "this block has no closing brace (})")
                self._advance()
            elif self.kind == ";":
                self._advance()
            else:
                self._fail(self.at, f"a semicolon (;) is missing after {node.name}")
            commands.append(node)
        if self.kind != "end" and not (depth and self.kind == "}"):
            token_text = "a string" if self.kind == "string" else repr(self.value)
            self._fail(self.at, f"a command is expected here, not {token_text}")
        return commands

    def _read_arguments(self, node: SyntaxNode, depth: int) -> None:
        while True:
            if self.kind == "number":
                node.arguments.append(self._read_number())
            elif self.kind == "string":
                node.arguments.append(StringList((self.value,), self.at, (self.at,)))
                self._advance()
            elif self.kind == "tag":
                node.arguments.append(TagToken(self.value, self.at))
                self._advance()
            elif self.kind == "[":
                node.arguments.append(self._read_string_list())
            else:
                break
        if self.kind == "name":
            node.tests.append(self._read_test(depth + 1))
        elif self.kind == "(":
            node.tests = self._read_tests(depth + 1)

    def _read_number(self) -> NumberToken:
        digits, unit = self.value.rstrip("KMGkmg"), self.value[-1:].upper()
        value = int(digits[:20]) * _UNITS[unit if unit in "KMG" else ""]
        if len(digits) > 20 or value > SIEVE_NUMBER_MAX:
            self._fail(self.at, f"the number is larger than {SIEVE_NUMBER_MAX}")
        token = NumberToken(value, self.at)
        self._advance()
        return token

    def _read_string_list(self) -> StringList:
        opened = self.at
        values: list[str] = []
        places: list[int] = []
        self._advance()
        while self.kind == "string":
            values.append(self.value)
            places.append(self.at)
            if len(values) > SIEVE_STRINGS_MAX:
                self._fail(opened, f"this list has more than {SIEVE_STRINGS_MAX} strings")
            self._advance()
            if self.kind != ",":
                break
            self._advance()
            if self.kind != "string":
                self._fail(self.at, "a string is expected after the comma")
        if self.kind != "]":
            self._fail(self.at, "a comma or the list's closing bracket (]) is expected here")
        self._advance()
        return StringList(tuple(values), opened, tuple(places), is_list=True)

    def _read_test(self, depth: int) -> SyntaxNode:
        if depth > SIEVE_NESTING_MAX:
            self._fail(self.at, f"more than {SIEVE_NESTING_MAX} levels of nested tests")
        node = self._begin_node()
        self._read_arguments(node, depth)
        return node

    def _read_tests(self, depth: int) -> list[SyntaxNode]:
        opened = self.at
        self._advance()
        tests = []
        while True:
            if self.kind != "name":
                self._fail(self.at, "a test is expected here")
            tests.append(self._read_test(depth))
            if self.kind != ",":
                break
            self._advance()
        if self.kind != ")":
            self._fail(
                self.at, f"a comma or the closing parenthesis of line {self._text.find_line(opened)} is expected here"
            )
        self._advance()
        return tests


_NAME: Final = r"[A-Za-z_][A-Za-z0-9_]*+"
IDENTIFIER: Final = re.compile(_NAME)
_REFERENCE: Final = re.compile(rf"\$\{{(?:(?P<number>\d{{1,9}})|(?P<space>(?>(?:{_NAME}\.)*))(?P<name>{_NAME}))\}}")
_ENCODED_CHARACTERS: Final = re.compile(
    r"\$\{(?:hex:(?P<hex>(?>(?:[ \t\r\n]*+[0-9a-f]{1,2}(?![0-9a-f]))+)[ \t\r\n]*+)"
    r"|unicode:(?P<unicode>(?>(?:[ \t\r\n]*+[0-9a-f]{1,32}(?![0-9a-f]))+)[ \t\r\n]*+))\}",
    re.I,
)


@attrs.frozen
class WildcardMatch:
    """What a wildcard matched last; number 0 is the whole match."""

    number: int


@attrs.frozen
class ScriptVariable:
    """A variable of one script, or one that several scripts share (RFC 6609 3.4)."""

    name: str
    shared: bool = False


StringPiece = str | WildcardMatch | ScriptVariable


@attrs.frozen
class StringExpansion:
    """A string with variables, which are expanded while the script runs."""

    pieces: tuple[StringPiece, ...]
    is_list: bool = False
    """Whether the expanded string is a list of words, such as flags."""


ExpandableText = str | StringExpansion


def decode_characters(value: str) -> str:
    """Decode `${hex:…}` and `${unicode:…}`. Raises `ValueError` for an invalid character."""

    def octets(match: re.Match[str]) -> str:
        if match["hex"] is not None:
            return bytes(int(digits, 16) for digits in match["hex"].split()).decode("utf-8", "surrogateescape")
        points = [int(digits, 16) for digits in match["unicode"].split()]
        if any(point > 0x10FFFF or 0xD800 <= point < 0xE000 for point in points):
            raise ValueError(f"{match[0]} is not a Unicode character")
        return "".join(map(chr, points))

    # Several encoded octets may form one character.
    return _ENCODED_CHARACTERS.sub(octets, value).encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def split_references(value: str) -> list[str | re.Match[str]]:
    """Split a string at its references to variables."""
    pieces: list[str | re.Match[str]] = []
    at = 0
    for match in _REFERENCE.finditer(value):
        if match.start() > at:
            pieces.append(value[at : match.start()])
        pieces.append(match)
        at = match.end()
    if at < len(value):
        pieces.append(value[at:])
    return pieces
