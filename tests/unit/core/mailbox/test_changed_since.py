"""A version finds its changed and flagged messages by blocks, with the result of reading all messages."""

import random
from array import array

from twisted.trial import unittest

from sora.core.mailbox import version as version_module
from sora.core.mailbox.flags import DELETED
from sora.core.mailbox.version import MailboxVersion


class ChangedSinceTests(unittest.SynchronousTestCase):
    def test_changed_and_flagged_messages_are_found_in_each_of_many_successive_versions(self) -> None:
        self.patch(version_module, "_BLOCK_SIZE", 3)
        chance = random.Random(1)  # noqa: S311  no secret
        version = MailboxVersion(1, uids=array("I"), flags=array("B"), modseqs=array("Q"), keywords={})
        last_uid = 0
        for modseq in range(2, 200):
            uids = sorted(chance.sample(list(version.uids), min(len(version.uids), chance.choice((0, 1, 1, 3)))))
            vanished = [uid for uid in version.uids if uid not in uids and chance.random() < 0.004]
            for _ in range(chance.choice((0, 0, 2))):
                last_uid += chance.choice((1, 1, 40))
                uids.append(last_uid)
            flags = [chance.choice((0, DELETED)) for _ in uids]
            version = version.apply(
                modseq, uids=uids, flags=flags, modseqs=[modseq] * len(uids), keywords={}, vanished=vanished
            )
            for since in (0, modseq // 2, modseq - 1, modseq):
                expected = [index for index, own in enumerate(version.modseqs) if own > since]
                self.assertEqual(list(version.find_changed_since(since)), expected)
            deleted = [uid for uid, bits in zip(version.uids, version.flags, strict=True) if bits]
            self.assertEqual(list(version.find_flagged(DELETED)), deleted)
