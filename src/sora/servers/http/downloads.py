"""Sends the content of mail to a browser so that it never runs there as a part of a web page."""

import re
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from sora.servers.http.exchange import HttpAnswer
from sora.storage.transfers.outgoing import stream_answer

FILE_TYPE: Final = "application/octet-stream"
_MEDIA_TYPE: Final = re.compile(r"[\w!#$&^.+-]++/[\w!#$&^.+-]++ *+(?:;[ -+\--~]*+)?", re.ASCII)
"""One type with its parameters. Of a list with commas, browsers would take the last one."""
_EXECUTED_TYPE: Final = re.compile(
    r"[^;]*(?:(?:java|ecma|live|[/-]j)script|html|xsl)|text/css|application/wasm", re.IGNORECASE
)
"""Types that a page of this origin could load as code, whatever the disposition and the policy of the answer say."""
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Control characters, with those that turn the direction of a name round to disguise its extension."""
_PDF_TYPE: Final = "application/pdf"
_POLICY: Final = b"default-src 'none'; frame-ancestors 'none'"
_HEADERS: Final = (
    (b"cross-origin-resource-policy", b"same-site"),
    (b"referrer-policy", b"no-referrer"),
)


def make_content_answer(
    data: bytes, type: str, *, name: str = "", saved: bool = False, for_viewer: bool = False
) -> HttpAnswer:
    """Return an answer with content of a message, in a sandbox for browsers and with a type that they do not run.

    `for_viewer` asks for the browser's own viewer, which only PDF files get.
    """
    if not _MEDIA_TYPE.fullmatch(type) or _EXECUTED_TYPE.match(type):
        type = FILE_TYPE
    name = _CONTROL.sub("_", name)
    is_viewed = for_viewer and type == _PDF_TYPE
    disposition = "attachment" if saved and not is_viewed else "inline"
    if name:
        plain = "".join(character if character.isascii() and character not in '"\\%' else "_" for character in name)
        disposition += f"; filename=\"{plain}\"; filename*=UTF-8''{quote(name.encode('utf-8', 'replace'), safe='')}"
    pieces = stream_answer([data], len(data))
    # Some browsers start no PDF viewer in a sandbox. The viewer gives a document no access to this origin.
    policy = _POLICY if is_viewed else _POLICY + b"; sandbox"
    headers = [(b"content-security-policy", policy), *_HEADERS, (b"content-disposition", disposition.encode("ascii"))]
    return HttpAnswer(HTTPStatus.OK, media_type=type.encode(), headers=headers, stream=pieces, size=len(data))
