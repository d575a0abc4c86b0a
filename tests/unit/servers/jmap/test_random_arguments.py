"""JMAP: every method answers random arguments with a result or a client error."""

import random
from typing import Any

import attrs

from sora.config.sharing import AddressSuggestionsSection
from sora.protocols.jmap.arguments import _find_arguments
from sora.servers.jmap.table import METHODS
from tests.support.long import long_test
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase

ERRORS = """invalidArguments unsupportedFilter unsupportedSort anchorNotFound cannotCalculateChanges stateMismatch
fromAccountNotFound invalidResultReference tooManyChanges unknownDataType"""
NAMES = """name parentId role isSubscribed mailboxIds keywords keywords/$seen subject from to header:A bodyValues
textBody htmlBody attachments bodyStructure blobId receivedAt sentAt messageId header:B:asDate headers id"""


class RandomArgumentTests(JmapTestCase):
    """Nearly valid arguments reach more code than random bytes do."""

    call_count = 300

    def setUp(self) -> None:
        super().setUp()
        self.jmap = attrs.evolve(self.jmap, suggestions=AddressSuggestionsSection(enabled=True))
        self.make_responder()
        self.chance = random.Random(3)  # noqa: S311  no secret
        self.upload(RAW)
        self.upload(RAW.replace(b"<1@", b"<2@"), "Archive")
        blob = self.http("POST", f"/jmap/upload/{self.account_id}", RAW).json["blobId"]
        emails, state = self.emails(), self.method("Email/get", ids=[])["state"]
        mailbox = self.archive = self.mailbox("archive")
        self.values: list[Any] = [
            *(
                None,
                True,
                False,
                0,
                1,
                -1,
                2**53,
                1.5,
                "",
                "x",
                "#k",
                "a/b",
                "\0",
                "ü",
                [],
                {},
                [None],
                [[]],
                {"a": None},
            ),
            *(*emails, state, mailbox, blob, self.method("Mailbox/get", ids=[])["state"], "T1", "F1", "M999"),
            *(emails, [mailbox, "F999"], [blob], ["subject", "header:X:asText"], {mailbox: True}, {"$seen": True}),
            *({"inMailbox": mailbox}, {"text": "'"}, {"operator": "NOT", "conditions": [{"hasKeyword": "a"}]}),
            *([{"property": "subject"}], [{"property": "hasKeyword", "keyword": "a"}], {"email": "a@b", "name": 1}),
            *(
                [{"email": "a@b"}],
                [{"partId": "1", "type": "text/plain"}],
                {"1": {"value": "x"}},
                "2020-01-01T00:00:00Z",
            ),
        ]
        self.names = NAMES.split()

    def value(self, depth: int = 0) -> Any:
        """Return a value that some argument may have."""
        if depth > 2 or self.chance.random() < 0.6:
            return self.chance.choice(self.values)
        names = [self.chance.choice(self.names) for _ in range(self.chance.randint(0, 4))]
        if self.chance.random() < 0.3:
            return [self.value(depth + 1) for _ in names]
        return {name: self.value(depth + 1) for name in names}

    def argument(self, name: str) -> Any:
        """Return a value for an argument; those of /set are mostly maps from ids to objects."""
        if name in ("create", "update", "emails") and self.chance.random() < 0.9:
            ids = ["k", "l"] if name != "update" else [*self.emails()[:2], self.archive]
            return {self.chance.choice(ids): {self.chance.choice(self.names): self.value() for _ in range(3)}}
        return self.value()

    @long_test
    def test_jmap_methods_with_random_arguments_cause_no_server_error(self) -> None:
        for _ in range(self.call_count):
            name = self.chance.choice([name for name in METHODS if name != "Core/echo"])
            arguments = _find_arguments(METHODS[name].command)
            known = [one for one in arguments if one != "accountId"]
            chosen = {one for one in known if arguments[one][2]} | set(self.chance.sample(known, min(2, len(known))))
            given = {one: self.argument(one) for one in sorted(chosen)}
            [[answered, found, _], *_] = self.post([name, {"accountId": self.account_id, **given}, "c"])[
                "methodResponses"
            ]
            if answered == "error":
                self.assertIn(found["type"], ERRORS.split(), f"{name} {given} {found}")
        self.assertEqual(self.flushLoggedErrors(), [])


@long_test
class LongRandomArgumentTests(RandomArgumentTests):
    call_count = 1_500
