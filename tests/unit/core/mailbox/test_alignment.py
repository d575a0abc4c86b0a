"""Bringing the values of one column of UIDs into the order of another."""

from array import array
from random import Random

from twisted.trial import unittest

from sora.core.mailbox.alignment import MISSING_OCTET, ColumnAlignment

SHARES_MISSING = (0, 0.002, 0.05, 0.5, 1)


class AlignmentTests(unittest.SynchronousTestCase):
    def test_each_uid_gets_its_value_whichever_messages_the_columns_lack(self):
        for seed in range(400):
            chance = Random(seed)  # noqa: S311  the same every time
            everything = range(1, chance.choice((2, 5, 40, 1_000)))
            wanted, uids = (
                array("I", [uid for uid in everything if chance.random() >= share])
                for share in chance.choices(SHARES_MISSING, k=2)
            )
            values = {uid: 3 * uid for uid in uids}
            alignment = ColumnAlignment(wanted, uids)
            self.assertEqual(
                list(alignment.select_values(array("Q", values.values()), missing=7)),
                [values.get(uid, 7) for uid in wanted],
                seed,
            )
            self.assertEqual(alignment.list_missing(), [at for at, uid in enumerate(wanted) if uid not in values], seed)

    def test_columns_with_equal_ends_and_other_messages_between_are_told_apart(self):
        alignment = ColumnAlignment(array("I", [1, 2, 4, 5]), array("I", [1, 3, 4, 5]))
        self.assertEqual(alignment.select_octets(b"acde"), b"a%cde" % MISSING_OCTET)
