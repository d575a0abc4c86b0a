"""Decodes text files in UTF-8, with or without a byte order mark, and writes base64url."""

import codecs
from base64 import urlsafe_b64encode
from typing import Final

_SIXTEEN: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def decode_file_text(content: bytes) -> str:
    """Return the text of a file with `\\n` as the end of each line.

    Raises `ValueError`. Its message continues a sentence that begins with the file's name, and quotes no content.
    """
    if content.startswith(_SIXTEEN):
        raise ValueError("is saved in UTF-16; save it as UTF-8")
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise ValueError(
            f"line {line} is not UTF-8, but perhaps Latin-1, a Windows encoding or binary data; save the file as UTF-8"
        ) from None
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise ValueError(f"line {line} has a NUL byte, so the file may be UTF-16 or binary; save the file as UTF-8")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def encode_base64url(octets: bytes | bytearray) -> str:
    """Return base64url without padding (RFC 7515 2)."""
    return urlsafe_b64encode(octets).rstrip(b"=").decode()
