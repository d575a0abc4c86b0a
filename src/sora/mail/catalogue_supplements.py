"""Supplements to the catalogue: where the new messages are that the labels of their bodies may not describe.

A label is written once and has room for few messages. So it lacks later copies, a second delivery of the same octets,
and most recipients of a message to many. A supplement has these until the records of their accounts are written again.

    catalogue/DATABASE/supplements/SECONDS-RANDOM
"""

import json
import secrets
import zlib
from typing import Final

from sora.core.errors import Corrupt
from sora.mail.catalogue import PREFIX
from sora.mail.object_labels import decode_location, encode_location
from sora.storage.interfaces.catalogue import CatalogueSupplement

SUPPLEMENTS_PART: Final = "supplements/"


def make_supplements_prefix(database: str) -> str:
    """Return the common prefix of the supplements that a database has written."""
    return f"{PREFIX}{database}/{SUPPLEMENTS_PART}"


def make_supplement_key(database: str, at: float) -> str:
    """Return a new key. Keys are in the order of their times."""
    return f"{make_supplements_prefix(database)}{int(at):012}-{secrets.token_hex(8)}"


def encode_supplement(supplement: CatalogueSupplement) -> bytes:
    """Encode a supplement."""
    rows = [[key, encode_location(location)] for key, location in supplement.messages]
    return zlib.compress(json.dumps({"at": supplement.at, "messages": rows}, separators=(",", ":")).encode(), 1)


def decode_supplement(data: bytes) -> CatalogueSupplement:
    """Decode a supplement. Raises `Corrupt`."""
    try:
        values = json.loads(zlib.decompress(data))
        messages = [(str(key), decode_location(location)) for key, location in values["messages"]]
        return CatalogueSupplement(float(values["at"]), messages)
    except (KeyError, TypeError, ValueError, OverflowError, AttributeError, zlib.error) as error:
        raise Corrupt(f"a supplement to the catalogue cannot be read: {error}") from None
