"""Decompresses messages that a plugin of Dovecot has compressed, and recognises encrypted ones.

The first octets of a file show its format; no mail message begins with them. Only Dovecot has the keys of encrypted
mail.
"""

import io
import re
from collections.abc import Iterator
from typing import Final

from sora.migration.decompression import BUFFER_SIZE, DECOMPRESSION_ERRORS, import_library, make_decompressor
from sora.migration.safe_files import PathUnreadable

LZ4_START: Final = b"Dovecot-LZ4\x0d\x2a\x9b\xc5"
_CHUNK_MAX: Final = 1_048_576
"""Octets of an LZ4 chunk in Dovecot's format, compressed or not."""
_ENCRYPTED: Final = (
    (b"CRYPTED\x03\x07", "mail_crypt"),
    # Both plugins begin their files in the same way.
    (b"\xee\xff\xcc", "TREES or scrambler"),
)
"""The first octets of files that a plugin of Dovecot has encrypted, and the plugin's name."""
_EXAMINED_OCTETS: Final = 1_024
"""The number of octets at the start of a file that `is_mail` examines."""
_FIELD: Final = re.compile(rb"^(?:\xef\xbb\xbf)?(?:From |>From |[!-9;-~]+[ \t]*:)", re.M)
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")


def _iterate_lz4(data: bytes) -> Iterator[bytes]:
    """Yield the chunks of a message in Dovecot's format. Raises `PathUnreadable`."""
    block = import_library("lz4.block")
    at = len(LZ4_START) + 4
    while at < len(data):
        length = int.from_bytes(data[at : at + 4], "big")
        chunk = data[at + 4 : at + 4 + length]
        if not 0 < length <= _CHUNK_MAX or len(chunk) < length:
            raise PathUnreadable("its compressed octets are cut off")
        yield block.decompress(chunk, uncompressed_size=_CHUNK_MAX)
        at += 4 + length


def unpack_message(data: bytes, size_max: int) -> bytes:
    """Return the octets of a message, decompressed if necessary.

    Raises `PathUnreadable` if they cannot be decompressed, are encrypted, or are not a mail message.
    """
    raw = _decompress(data, size_max)
    for start, plugin in _ENCRYPTED:
        if raw.startswith(start):
            raise PathUnreadable(
                f"Dovecot has encrypted it ({plugin}), and only Dovecot can decrypt it: take this account over with "
                "`sora-admin migrate-dovecot` on Dovecot's host, or by IMAP with `sora-admin pull`"
            )
    if not is_mail(raw):
        raise PathUnreadable("it is not a mail message: it begins with binary data and has no header")
    return raw


def is_mail(raw: bytes) -> bool:
    """Tell whether data can be a mail message: text, or a header field ahead of the first control character."""
    start = raw[:_EXAMINED_OCTETS]
    control, field = _CONTROL.search(start), _FIELD.search(start)
    return control is None or (field is not None and field.start() < control.start())


def _decompress(data: bytes, size_max: int) -> bytes:
    if data.startswith(LZ4_START):
        pieces = _iterate_lz4(data)
    elif (read := make_decompressor(io.BytesIO(data), data)) is not None:
        pieces = iter(lambda: read(BUFFER_SIZE), b"")
    else:
        return data
    output, size = [], 0
    try:
        for piece in pieces:
            output.append(piece)
            size += len(piece)
            if size > size_max:
                raise PathUnreadable(f"it has more than {size_max} octets once it is decompressed")
    except PathUnreadable:
        raise
    except EOFError:
        raise PathUnreadable("its compressed octets are cut off") from None
    except DECOMPRESSION_ERRORS as error:
        raise PathUnreadable(f"its compressed octets cannot be read: {error}") from None
    return b"".join(output)
