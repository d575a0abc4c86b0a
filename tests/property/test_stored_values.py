"""What is stored of generated mail stays the same. A change needs a new `description.VERSION`, and new digests."""

import hashlib
from collections.abc import Iterable

from twisted.trial import unittest

from sora.core.search.criteria import SearchField
from sora.core.search.signature_tables import build_segment
from sora.mime.describe import make_description
from tests.property.altered_mail import make_altered_message
from tests.property.odd_mail import corpus
from tests.support.long import long_test

VALUES = (
    *("envelope", "structure", "plain_structure", "header", "subject", "base_subject", "preview", "sent_at", "thread"),
    *("sort_from", "sort_to", "sort_cc", "display_from", "display_to", "message_id", "in_reply_to", "references"),
)


def make_digests(messages: Iterable[bytes]) -> tuple[str, ...]:
    """Return one digest each for the descriptions, the search texts and the text index of some messages."""
    described, searched, indexed = [], [], []
    for raw in messages:
        description = make_description(raw)
        texts = description.texts
        assert texts is not None
        described.append([str(getattr(description, name)) for name in VALUES])
        fields = {name: text for name, text in texts.fields.items() if name != SearchField.FILE_NAMES.value}
        searched.append((fields, texts.header_text, texts.body_text, texts.is_complete))
        indexed.append(texts.body_text.encode("utf-8", "replace"))
    bits = build_segment(b"".join(indexed), [*map(len, indexed), None])
    return tuple(hashlib.sha256(ascii(one).encode()).hexdigest()[:16] for one in (described, searched, bits))


class StoredValueTests(unittest.SynchronousTestCase):
    def test_few_altered_messages_keep_their_values(self) -> None:
        digests = make_digests(map(make_altered_message, range(150)))
        self.assertEqual(digests, ("61cb5678ed40c15d", "88f0b1dc0db416ac", "c57ea550d3df1799"))

    @long_test
    def test_many_altered_and_malformed_messages_keep_their_values(self) -> None:
        digests = make_digests([*map(make_altered_message, range(150, 3_000)), *corpus(2_000)])
        self.assertEqual(digests, ("32bc3366149811aa", "c162e75f1a4af47e", "a84dd83024acc023"))
