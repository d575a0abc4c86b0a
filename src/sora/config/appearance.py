"""The section about the operator's name, logo and colour on the web pages."""

# ruff: noqa: RUF009  the calls declare attrs fields

import re
from pathlib import Path
from typing import Any, Final

import attrs

from sora.config.kinds import PATH, TEXT, SettingKind, ValueOrigin
from sora.config.setting import setting
from sora.core.system.file_status import is_regular_file

PICTURE_SIZE_MAX: Final = 500_000
"""Bytes of a logo or an icon."""
ICON_SIDE_MIN: Final = 192
"""Pixels that telephones need to install a page."""
_PNG: Final = rb"\x89PNG\r\n\x1a\n.{4}IHDR.{8}"
_SIGNATURES: Final = {
    ".png": _PNG,
    ".svg": rb".*?<svg[\s>]",
    ".jpg": rb"\xff\xd8\xff",
    ".jpeg": rb"\xff\xd8\xff",
    ".webp": rb"RIFF.{4}WEBP",
}
"""How the content of a picture begins, by the end of its name."""


def read_logo(path: Path) -> bytes:
    """Return the content of a picture that browsers can show. Raises `ValueError`."""
    signature = _SIGNATURES.get(path.suffix.lower())
    if signature is None:
        raise ValueError(f"the name of {path} must end with one of {', '.join(_SIGNATURES)}")
    try:
        if not is_regular_file(path):
            raise ValueError(f"there is no file {path}")
        if path.stat().st_size > PICTURE_SIZE_MAX:
            raise ValueError(f"{path} has more than {PICTURE_SIZE_MAX} bytes")
        data = path.read_bytes()
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from None
    if not re.match(signature, data, re.S):
        raise ValueError(f"{path} is not a picture in the format {path.suffix[1:].upper()}")
    return data


def read_icon(path: Path) -> bytes:
    """Return the content of a picture that telephones accept for an installed page. Raises `ValueError`."""
    data = read_logo(path)
    if not re.match(_PNG, data, re.S) or data[16:20] != data[20:24] or int.from_bytes(data[16:20]) < ICON_SIDE_MIN:
        raise ValueError(f"{path} must be a square PNG with at least {ICON_SIDE_MIN} pixels on each side")
    return data


def _read_logo_path(value: Any, origin: ValueOrigin) -> Path:
    path: Path = PATH.read(value, origin)
    read_logo(path)
    return path


def _read_icon_path(value: Any, origin: ValueOrigin) -> Path:
    path: Path = PATH.read(value, origin)
    read_icon(path)
    return path


def _read_colour(value: Any, origin: ValueOrigin) -> str:
    text: str = TEXT.read(value, origin).lower()
    if not re.fullmatch(r"#(?:[0-9a-f]{3}){1,2}", text):
        raise ValueError('must be a colour such as "#0b7a5c" or "#075"')
    return text if len(text) > len("#rgb") else "#" + "".join(digit * 2 for digit in text[1:])


def _read_link(value: Any, origin: ValueOrigin) -> str:
    text: str = TEXT.read(value, origin)
    if not re.fullmatch(r"(?:https?://|mailto:)\S+", text):
        raise ValueError("must be a URL without spaces that begins with https://, http:// or mailto:")
    return text


_LINK: Final = SettingKind("text", _read_link)
_LOGO: Final = SettingKind("path", _read_logo_path)
_ICON: Final = SettingKind("path", _read_icon_path)
_COLOUR: Final = SettingKind("colour", _read_colour)


@attrs.frozen(kw_only=True)
class AppearanceSection:
    """The operator's name, logo and colour in the webmail and on the admin page."""

    name: str | None = setting(
        TEXT, None, 'Name on the pages and of the installed webmail. Default: "Mail".', example="Example Mail"
    )
    logo: Path | None = setting(
        _LOGO,
        None,
        "Picture beside the name, on light and dark backgrounds: SVG, PNG, JPEG or WebP of at most 500 KB. "
        "Default: the icon.",
        example="/etc/sora/logo.svg",
    )
    icon: Path | None = setting(
        _ICON,
        None,
        "Picture for browser tabs, home screens and notifications: a square PNG with at least 192 pixels on each "
        "side. Default: an envelope in the colour.",
        example="/etc/sora/icon.png",
    )
    colour: str | None = setting(
        _COLOUR,
        None,
        "Colour of buttons and links. It is made darker or lighter where text needs more contrast. Default: blue.",
        example="#0b7a5c",
    )
    password_help_url: str | None = setting(
        _LINK,
        None,
        'Web page or `mailto:` URL for the link "Forgot your password?" on the sign-in pages. Default: no link.',
        example="https://www.example.org/help/password",
    )
