"""The kinds of values of settings: how each is parsed from TOML, and written as TOML."""

import ipaddress
import math
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import attrs

from sora.config.secret import MASK, Secret
from sora.core.addressing.address import normalize_domain_name
from sora.core.errors import AddressInvalid
from sora.core.formats import units
from sora.core.formats.encoding import decode_file_text
from sora.core.network.listening import parse_address
from sora.core.network.mail_service import MailService, parse_service
from sora.core.system import log_output
from sora.core.system.file_status import is_regular_file
from sora.core.system.log_output import LogDestination

SHOWN_MAX: Final = 60
"""Characters of an invalid value that the error repeats."""
MAIL_ADDRESS_PATTERN: Final = r"[A-Za-z0-9_.+='&%/-]+@[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)*"
SIZE_MAX: Final = 2**53
DURATION_MAX: Final = 100 * 366 * 86_400.0


@attrs.frozen
class ValueOrigin:
    """The context of a value, for relative paths and references to secrets in it."""

    directory: Path | None = None
    environment: dict[str, str] = attrs.field(factory=lambda: dict(os.environ), repr=False)
    on_missing: Callable[[str], None] | None = None
    """Called with the reason if a secret is missing; its value is then the reference. None: that is an error."""

    def resolve_path(self, text: str) -> Path:
        """Return a path; a relative one starts at the directory of the configuration file."""
        try:
            path = Path(text).expanduser()
        except RuntimeError:
            raise ValueError(f"{text}: the home directory is not known") from None
        return path if self.directory is None or path.is_absolute() else self.directory / path


def _quote(value: object) -> str:
    text = str(value).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{text}"'


@attrs.frozen
class SettingKind:
    """A kind of value: its name in the documentation, its parser (raises `ValueError`) and its form in TOML."""

    name: str
    read: Callable[[Any, ValueOrigin], Any]
    show: Callable[[Any], str] = _quote
    secret: bool = False


_BARE: Final = re.compile(r"[A-Za-z0-9_-]+\Z")
"""Keys that need no quotes in TOML."""


def _make_complaint(value: object, wanted: str) -> ValueError:
    value_text = repr(value)
    if len(value_text) > SHOWN_MAX:
        value_text = value_text[:SHOWN_MAX] + "…"
    return ValueError(f"must be {wanted}, not {value_text}")


def _read_text(value: Any, _: ValueOrigin) -> str:
    if not isinstance(value, str):
        raise _make_complaint(value, "a text")
    return value.strip()


def _read_text_or_reference(value: Any, origin: ValueOrigin) -> str:
    """Read a text that may be given as a reference, like a secret."""
    if isinstance(value, str) and value.startswith(("env:", "file:")):
        return read_secret(value, origin).reveal().strip()
    return _read_text(value, origin)


def _read_boolean(value: Any, _: ValueOrigin) -> bool:
    if not isinstance(value, bool):
        raise _make_complaint(value, "true or false, without quotes")
    return value


def _read_size(value: Any, _: ValueOrigin) -> int:
    size = value
    if isinstance(value, str):
        size = units.parse_size(value)
    if isinstance(size, bool) or not isinstance(size, int) or not 0 <= size <= SIZE_MAX:
        raise _make_complaint(value, 'a size such as "25mb"')
    return size


def _read_duration(value: Any, _: ValueOrigin) -> float:
    if not isinstance(value, str):
        raise _make_complaint(value, 'a duration such as "30s", "1h30m" or "14d"')
    seconds = units.parse_duration(value)
    if seconds > DURATION_MAX:
        raise _make_complaint(value, "a duration of at most a hundred years")
    return seconds


def _read_retention(value: Any, origin: ValueOrigin) -> float:
    seconds = _read_duration(value, origin)
    return seconds and units.parse_retention(value)


def _read_path(value: Any, origin: ValueOrigin) -> Path:
    if not isinstance(value, str) or not value or "\0" in value:
        raise _make_complaint(value, "a path")
    return origin.resolve_path(value)


def _read_mode(value: Any, _: ValueOrigin) -> int:
    # It would be unclear whether a number is decimal or octal.
    if not isinstance(value, str) or re.match(r"0?[0-7]{3}\Z", value) is None:
        raise _make_complaint(value, 'permissions such as "0660"')
    return int(value, 8)


def _read_output(value: Any, origin: ValueOrigin) -> str:
    return (
        value
        if isinstance(value, str) and log_output.parse_log_output(value).kind is not LogDestination.FILE
        else str(_read_path(value, origin))
    )


def read_secret(value: Any, origin: ValueOrigin) -> Secret:
    """Read a secret, or a reference to one: `env:NAME`, `file:PATH`. Errors never contain the value."""
    if not isinstance(value, str):
        raise ValueError("must be a text")
    try:
        return Secret(_resolve_reference(value, origin))
    except ValueError as error:
        if origin.on_missing is None:
            raise
        origin.on_missing(str(error))
        return Secret(value)


def _resolve_reference(value: str, origin: ValueOrigin) -> str:
    """Return the secret of a reference, or the value itself."""
    if value.startswith("env:"):
        name = value.removeprefix("env:")
        if name not in origin.environment:
            raise ValueError(f"the environment variable {name} is not set")
        return origin.environment[name]
    if value.startswith("file:"):
        path = origin.resolve_path(value.removeprefix("file:"))
        try:
            text = decode_file_text(path.read_bytes())
        except OSError as error:
            raise ValueError(f"cannot read the file {path}: {error.strerror}") from None
        except ValueError as error:
            raise ValueError(f"{path}: {error}") from None
        if not text.strip():
            raise ValueError(f"the file {path} is empty")
        # Remove the last line end and blank lines after it, but no spaces, which may belong to the secret.
        return text[: (text + "\n").index("\n", len(text.rstrip()))]
    return value


def _read_listen_address(value: Any, _: ValueOrigin) -> str:
    if not isinstance(value, str):
        raise _make_complaint(value, 'an address such as ":143"')
    parse_address(value)
    return value


def _read_service(value: Any, _: ValueOrigin) -> MailService:
    if not isinstance(value, str):
        raise _make_complaint(value, 'a service such as "imaps://imap.example.org"')
    return parse_service(value.strip())


Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def _read_network(value: Any, _: ValueOrigin) -> Network:
    try:
        # ip_network also accepts numbers.
        if not isinstance(value, str):
            raise ValueError(value)
        return ipaddress.ip_network(value, strict=False)
    except ValueError:
        raise _make_complaint(value, 'a network such as "10.0.0.0/8" or "::1"') from None


def _read_hostport(value: Any, _: ValueOrigin) -> str:
    text = _read_text(value, _)
    match = re.match(r"(?:\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_.-]+)(?::(\d{1,5}))?\Z", text)
    if match is None or (match[1] is not None and not 0 < int(match[1]) < 65_536):
        raise _make_complaint(value, 'a host with or without a port, such as "backend1:143"')
    return text


def _read_host(value: Any, _: ValueOrigin) -> str:
    text = _read_text(value, _)
    if text.startswith("/"):
        return text
    expectation = "a host name, an IP address or the directory of a unix socket (the port has its own setting)"
    if ":" in text:
        if text.startswith("[") and text.endswith("]"):
            text = text[1:-1]
        try:
            ipaddress.IPv6Address(text)
        except ValueError:
            raise _make_complaint(value, expectation) from None
    elif re.match(r"[A-Za-z0-9_.-]+\Z", text) is None:
        raise _make_complaint(value, expectation)
    return text


def _read_host_name(value: Any, _: ValueOrigin) -> str:
    text = _read_text(value, _)
    try:
        # Greetings, trace headers and certificates need the name as in the DNS.
        return text if text.isascii() else normalize_domain_name(text)
    except AddressInvalid:
        raise _make_complaint(value, "a host name") from None


def _read_mail_address(value: Any, _: ValueOrigin) -> str:
    text = _read_text(value, _)
    if re.fullmatch(MAIL_ADDRESS_PATTERN, text) is None:
        raise _make_complaint(value, "one mail address in ASCII, such as you@example.net")
    local, _at, domain = text.partition("@")
    return f"{local}@{domain.lower()}"


def _read_web_origin(value: Any, _: ValueOrigin) -> str:
    text = _read_text(value, _).lower()
    if text != "*" and re.match(r"https?://(?:\[[0-9a-f:.]+\]|[a-z0-9_.-]+)(?::\d{1,5})?\Z", text) is None:
        raise _make_complaint(value, 'an origin such as "https://webmail.example.org", or "*"')
    return text


def _read_regex(value: Any, _: ValueOrigin) -> str:
    try:
        re.compile(_read_text(value, _))
    except re.error as error:
        raise ValueError(f"is not a regular expression: {error}") from None
    return str(value)


TEXT: Final = SettingKind("text", _read_text)
TEXT_OR_REFERENCE: Final = SettingKind("text or reference", _read_text_or_reference)
BOOLEAN: Final = SettingKind("true or false", _read_boolean, lambda value: "true" if value else "false")
SIZE: Final = SettingKind("size", _read_size, lambda value: _quote(units.format_size(value)))
DURATION: Final = SettingKind(
    "duration", _read_duration, lambda value: _quote(units.format_duration(value) if value else "0")
)
RETENTION: Final = SettingKind("duration", _read_retention, DURATION.show)
PATH: Final = SettingKind("path", _read_path)
MODE: Final = SettingKind("permissions", _read_mode, lambda value: f'"{value:04o}"')
OUTPUT: Final = SettingKind("log output", _read_output)
SECRET: Final = SettingKind("secret", read_secret, lambda _: _quote(MASK), True)
LISTEN: Final = SettingKind("address", _read_listen_address)
SERVICE: Final = SettingKind("service", _read_service)
NETWORK: Final = SettingKind("network", _read_network)
HOSTPORT: Final = SettingKind("host[:port]", _read_hostport)
MAIL_ADDRESS: Final = SettingKind("mail address", _read_mail_address)
HOST: Final = SettingKind("host", _read_host)
HOST_NAME: Final = SettingKind("host name", _read_host_name)
WEB_ORIGIN: Final = SettingKind("web origin", _read_web_origin)
REGEX: Final = SettingKind("regular expression", _read_regex)


def _read_switch(value: Any, origin: ValueOrigin) -> bool:
    if isinstance(value, str) and value.startswith("exists:"):
        return os.path.exists(_read_path(value.removeprefix("exists:"), origin))
    return _read_boolean(value, origin)


SWITCH: Final = SettingKind('true, false or "exists:PATH"', _read_switch, BOOLEAN.show)
"""Whether a feature is on. With a path, it is on if that file exists."""


def _read_page_folder(value: Any, origin: ValueOrigin) -> bool | Path:
    if isinstance(value, bool):
        return value
    folder = _read_path(value, origin)
    if not is_regular_file(folder / "index.html"):
        raise ValueError(f"there is no file index.html in {folder}")
    return folder


PAGE_FOLDER: Final = SettingKind(
    "true, false or path",
    _read_page_folder,
    lambda value: BOOLEAN.show(value) if isinstance(value, bool) else _quote(value),
)
"""Whether there is a web page, or the directory of another one."""


def integer(low: int, high: int) -> SettingKind:
    """Return the kind of whole numbers from `low` to `high`."""

    def read_value(value: Any, _: ValueOrigin) -> int:
        if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
            quoted = ", without quotes" if isinstance(value, str) else ""
            raise _make_complaint(value, f"a whole number from {low} to {high}{quoted}")
        return value

    return SettingKind(f"whole number, {low} to {high}", read_value, str)


def number(low: float, high: float) -> SettingKind:
    """Return the kind of numbers from `low` to `high`."""

    def read_value(value: Any, _: ValueOrigin) -> float:
        if isinstance(value, bool) or not isinstance(value, int | float) or not low <= value <= high:
            raise _make_complaint(value, f"a number from {low:g} to {high:g}")
        return float(value)

    return SettingKind(f"number, {low:g} to {high:g}", read_value, lambda value: f"{value:g}")


def in_range(kind: SettingKind, low: float, high: float = math.inf) -> SettingKind:
    """Return a size or duration that is limited to a range."""

    def read_value(value: Any, origin: ValueOrigin) -> Any:
        number = kind.read(value, origin)
        if number < low:
            raise ValueError(f"must be at least {kind.show(low)}")
        if number > high:
            raise ValueError(f"must be at most {kind.show(high)}")
        return number

    bounds = f"at least {kind.show(low)}" if high == math.inf else f"{kind.show(low)} to {kind.show(high)}"
    return SettingKind(f"{kind.name}, {bounds}".replace('"', ""), read_value, kind.show)


def empty_as_none(kind: SettingKind) -> SettingKind:
    """Return a kind for which an empty text means None."""

    def read_value(value: Any, origin: ValueOrigin) -> Any:
        return None if value == "" else kind.read(value, origin)

    return SettingKind(kind.name, read_value, lambda value: '""' if value is None else kind.show(value), kind.secret)


def choice(*words: str) -> SettingKind:
    """Return the kind of one of several words, in upper or lower case."""

    def read_value(value: Any, _: ValueOrigin) -> str:
        for word in words:
            if isinstance(value, str) and value.strip().lower() == word.lower():
                return word
        raise _make_complaint(value, "one of " + ", ".join(filter(None, words)) + ", or empty" * ("" in words))

    return SettingKind("one of " + ", ".join(f"`{word}`" for word in words), read_value)


def requirement() -> SettingKind:
    """Return the kind of `off`, `optional` and `required`; false means `off`, true `required`."""
    plain = choice("off", "optional", "required")

    def read_value(value: Any, origin: ValueOrigin) -> str:
        return "required" if value is True else "off" if value is False else str(plain.read(value, origin))

    return SettingKind(plain.name, read_value)


def list_of(kind: SettingKind) -> SettingKind:
    """Return the kind of lists of `kind`, read as a tuple."""

    def read_value(value: Any, origin: ValueOrigin) -> tuple[Any, ...]:
        if not isinstance(value, list):
            raise (
                ValueError("must be a list") if kind.secret else _make_complaint(value, f"a list ([…]) of {kind.name}")
            )
        return tuple(kind.read(item, origin) for item in value)

    return SettingKind(
        f"list of {kind.name}", read_value, lambda value: "[" + ", ".join(map(kind.show, value)) + "]", kind.secret
    )


def table_of(kind: SettingKind) -> SettingKind:
    """Return the kind of tables from free names to `kind`, read as a dict."""

    def read_value(value: Any, origin: ValueOrigin) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise ValueError("must be a table of names")
        return {name: kind.read(item, origin) for name, item in value.items()}

    def show_table(value: dict[str, Any]) -> str:
        keys = {name: name if _BARE.match(name) else _quote(name) for name in value}
        return (
            "{ " + ", ".join(f"{keys[name]} = {kind.show(item)}" for name, item in value.items()) + " }"
            if keys
            else "{}"
        )

    return SettingKind(f"table of {kind.name}", read_value, show_table, kind.secret)
