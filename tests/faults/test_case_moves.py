"""U7: a live migration between Dovecot and sora loses nothing, however often it is killed."""

import os
import random
import shutil
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from tests.integration.clients import test_moves
from tests.integration.clients.moving import TO_DOVECOT, TO_SORA, MovingTests
from tests.integration.clients.working import Reader, Sender
from tests.integration.serving import ANNA, in_thread
from tests.long import long_test

ENCRYPTION: Final = """
mail_plugins = zlib mail_crypt
plugin {{
  mail_crypt_global_private_key = <{folder}/private.pem
  mail_crypt_global_public_key = <{folder}/public.pem
  mail_crypt_save_version = 2
  zlib_save = gz
}}
"""
ROUNDS = int(os.environ.get("SORA_MOVES", "3"))


@long_test
class CopiedMoveTests(test_moves.LiveMoveTests):
    """Dovecot stores mail in its own format, mdbox."""

    mail = "mdbox:~/mdbox"
    # The Maildir copies must use the same mailbox names.
    more = "namespace inbox {\n  inbox = yes\n  separator = /\n}\n"

    async def test_move_back_without_the_record_is_refused_until_the_mail_of_dovecot_is_set_aside(self) -> None:
        sender, reader = await self.start_workers()
        await self.wait_for_progress(sender, reader)
        self.assertEqual(await in_thread(self.migrate, *TO_SORA), 0, self.said)
        shutil.rmtree(self.copies / ANNA)
        self.assertEqual(await in_thread(self.migrate, *TO_DOVECOT, "--despite-problems"), 1, self.said)
        self.assertIn("the mail that Dovecot still has could be lost", self.said)
        mail = self.copies.parent / ANNA / "mdbox"
        mail.rename(mail.with_name("aside"))
        shutil.rmtree(self.copies / ANNA)
        self.assertEqual(await in_thread(self.migrate, *TO_DOVECOT, "--despite-problems"), 0, self.said)
        await self.wait_for_progress(sender, reader)
        await self.assert_nothing_lost(sender, reader)


@long_test
class EncryptedMoveTests(test_moves.LiveMoveTests):
    """Dovecot encrypts and compresses mail, and only Dovecot has the key."""

    async def _set_up(self) -> None:
        made = TemporaryDirectory()
        self.addCleanup(made.cleanup)
        key = ec.generate_private_key(ec.SECP256R1())
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        for name, text in (("private.pem", private), ("public.pem", public)):
            Path(made.name, name).write_bytes(text)
        self.more = ENCRYPTION.format(folder=made.name)
        await super()._set_up()

    async def assert_nothing_lost(self, sender: Sender, reader: Reader) -> None:
        await super().assert_nothing_lost(sender, reader)
        files = [one for one in (self.state / "dovecot" / "mail" / ANNA / "Maildir").rglob("*:2,*") if one.is_file()]
        self.assertEqual({file.read_bytes()[:7] for file in files}, {b"CRYPTED"})


@long_test
class KilledMoveTests(MovingTests):
    """Repeated migrations to sora and back."""

    timeout = 3600

    async def _migrate_until_timeout(self, options: tuple[str, ...], limit: float) -> int | None:
        code: int | None = await in_thread(partial(self.migrate, *options, limit=limit))
        return code

    # Covers U4 of docs/develop/test-cases.md.
    async def test_dovecot_migration_loses_no_mail_if_it_is_killed_and_resumed(self) -> None:
        chance = random.Random(7)
        sender, reader = await self.start_workers()
        killed = 0
        for _ in range(ROUNDS):
            for options in (TO_SORA, TO_DOVECOT):
                limit = 0.5
                while (code := await self._migrate_until_timeout(options, limit * chance.uniform(0.5, 1.5))) is None:
                    self.assertEqual((sender.problems, reader.problems), ([], []), self.said)
                    killed += 1
                    limit *= 1.3
                self.assertEqual(code, 0, self.said)
        self.assertGreater(killed, ROUNDS, "nobody was killed")
        await self.assert_nothing_lost(sender, reader)
