"""Hashes and describes a new message. Parsing processes run this, so it imports nothing that needs Twisted."""

import attrs
from blake3 import blake3

from sora.extraction.documents import is_document
from sora.mime.attached_files import may_have_files, may_have_text_in_files
from sora.mime.describe import make_description
from sora.mime.description import BodyDescription


@attrs.define
class DescribedBody:
    """A body with its hash and description."""

    raw: bytes
    hash: bytes
    described: BodyDescription


def describe_body(raw: bytes) -> DescribedBody:
    """Hash and describe a message. Needs nothing but `raw`, so that another process can do it."""
    description = make_description(raw)
    if may_have_files(description.structure):
        description.has_only_textless_files = not may_have_text_in_files(raw, description.structure, is_document)
    return DescribedBody(raw, blake3(raw).digest(), description)
