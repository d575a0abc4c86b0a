"""Measures the move of a large account that is in use: `python -m twisted.trial tests.faults.move_speed`."""

import json
import os
import resource
import sys
from typing import Any, Final

from blake3 import blake3
from twisted.internet.utils import getProcessOutputAndValue

from sora import aio
from sora.core.errors import AccountMoved
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.mail.storing.append import make_object_key
from sora.storage.packs import PackMember, make_pack_key
from tests.contract.base import ADDRESS
from tests.integration import database
from tests.integration.cells.move_case import MoveTestCase

MESSAGES: Final = int(os.environ.get("SORA_MOVE_MESSAGES", "100000"))
SIZE: Final = 2_048
SCOPE: Final = "domain/example.org"
INSERT: Final = """
WITH made AS (
    INSERT INTO bodies (scope, hash, size, object_key, stored, thread, envelope, structure, body, subject, base_subject,
                        sort_from, sort_to, sort_cc, display_from, display_to, message_id, preview, summary)
    SELECT %(scope)s, hash, %(size)s, key, true, 1, '', '', '', md5(key), md5(key), 'ann', 'alice', '', 'ann', 'alice',
           md5(key) || '@example.com', '', repeat(md5(key), 12)::bytea
      FROM unnest(%(hashes)s::bytea[], %(keys)s::text[]) AS u (hash, key) RETURNING id
)
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
SELECT %(inbox)s, id, id, 1, nextval('email_ids'), id, now(), %(size)s + 256, 0, repeat(md5(id::text), 8)::bytea
  FROM made
"""
COUNT: Final = (
    "UPDATE mailboxes SET messages = %(n)s, unseen = %(n)s, recent = %(n)s, uid_next = %(n)s + 1, size = %(size)s"
)


class MoveSpeedMeasurement(MoveTestCase):
    timeout = 3_600

    async def fill_inbox(self) -> None:
        """Write messages with different bodies in packs, much faster than deliveries would."""
        objects, server = (await self.cells.open_cell("one")).objects, database.server()
        for first in range(0, MESSAGES, 1_024):
            bodies = [b"%08d" % number * (SIZE // 8) for number in range(first, min(first + 1_024, MESSAGES))]
            hashes = [blake3(body).digest() for body in bodies]
            members = [
                PackMember(make_object_key(SCOPE, hash), body) for hash, body in zip(hashes, bodies, strict=True)
            ]
            packs = [objects.put_pack(make_pack_key(), members[at : at + 128]) for at in range(0, len(members), 128)]
            keys = [key for pack in await aio.gather(packs) for key in pack]
            values = {"scope": SCOPE, "size": SIZE, "hashes": hashes, "keys": keys, "inbox": self.inbox}
            server.execute(self.databases["one"], INSERT, values)
        totals = {"n": MESSAGES, "size": MESSAGES * (SIZE + 256)}
        server.execute(self.databases["one"], f"{COUNT} WHERE name = 'INBOX'; ANALYZE", totals)

    async def test_moving_a_large_account_also_moves_the_messages_that_arrive_meanwhile(self) -> None:
        await self.fill_inbox()
        config = self.home / "sora.toml"
        config.write_text(self.write_node("one"))
        words = [
            "-c",
            "from sora.admin.cli import main; main()",
            "-c",
            str(config),
            "-s",
            str(self.home / "state"),
            "accounts",
            "move",
        ]
        results: list[Any] = []
        command = getProcessOutputAndValue(
            sys.executable, [*words, "--email", ADDRESS, "--to", "two", "--json"], env=None
        )  # type: ignore[no-untyped-call]
        command.addBoth(results.append)
        arrived = 0
        while not results:
            await aio.sleep(aio.get_reactor(), 0.2)
            try:
                arrived += len(await self.fill(1))
                await self.change([arrived * 7_919 % MESSAGES + 1], FlagChangeMode.ADD, SEEN)
            except AccountMoved:
                continue
        output, errors, status = results[0]
        self.assertEqual(status, 0, errors)
        seconds = resource.getrusage(resource.RUSAGE_CHILDREN)
        sys.stdout.write(f"\n{json.loads(output)}\nprocessor time: {seconds.ru_utime + seconds.ru_stime:.1f} s\n")
        self.assertEqual(self.sql("two", "SELECT count(*) FROM messages"), [(MESSAGES + arrived,)])
