"""Parses forms with files (multipart/form-data, RFC 7578) without changing any octet of the files."""

import re
from http import HTTPStatus
from typing import Final

from sora.mime import parameters as mime_parameters
from sora.rest.problem import RequestProblem

PARTS_MAX: Final = 1_000
_BOUNDARY: Final = re.compile(r"[ -~]{1,70}\Z")


def parse_parameters(value: str) -> dict[str, str]:
    """Return the parameters of a header field's value; the value itself has the empty name."""
    kind, raw_parameters = mime_parameters.split_parameters(value.encode())
    decoded_parameters = {name.lower(): text for name, text in mime_parameters.decode_parameters(raw_parameters)}
    return {
        name.decode("utf-8", "replace"): text.decode("utf-8", "replace")
        for name, text in ((b"", kind.lower()), *decoded_parameters.items())
    }


def parse_form(content_type: str, body: bytes) -> list[tuple[str, bytes]]:
    """Return the names and contents of a form's fields in order. Raises `RequestProblem`."""
    boundary = parse_parameters(content_type).get("boundary", "")
    if not _BOUNDARY.match(boundary):
        raise RequestProblem(HTTPStatus.BAD_REQUEST, "the form has no boundary")
    first, *parts = (b"\r\n" + body).split(b"\r\n--" + boundary.encode(), PARTS_MAX)
    if first.strip() or not parts or not parts[-1].startswith(b"--"):
        raise RequestProblem(HTTPStatus.BAD_REQUEST, "the form is incomplete")
    return [_parse_field(part) for part in parts[:-1]]


def _parse_field(part: bytes) -> tuple[str, bytes]:
    head, _, content = part.removeprefix(b"\r\n").partition(b"\r\n\r\n")
    for line in head.decode("utf-8", "replace").split("\r\n"):
        name, _, value = line.partition(":")
        if name.strip().lower() == "content-disposition":
            return parse_parameters(value.strip()).get("name", ""), content
    raise RequestProblem(HTTPStatus.BAD_REQUEST, "a field of the form has no name")
