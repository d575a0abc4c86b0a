"""Every command on a shared mailbox, under every combination of rights (RFC 4314 4, case Z1).

The tables list the rights that each command needs. Each command runs with all rights, with each single right missing,
with each right alone, and with none. Without rights, the mailbox must appear not to exist.
"""

from typing import Any, ClassVar

from twisted.trial import unittest

from sora.core.mailbox.rights import ALL_RIGHTS, LETTERS, RightsEdit
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import MemoryDialogServer
from tests.support.long import long_test

OWNER, READER = "demo@example.org", "ann@example.org"
BOX = '"Other Users/demo/Work"'
NONE = '"Other Users/demo/None"'

# Commands that name a mailbox as `{box}`, with the right that each needs.
NAMING = {
    "SELECT {box}": "r",
    "EXAMINE {box}": "r",
    "STATUS {box} (MESSAGES UNSEEN)": "r",
    "GETQUOTAROOT {box}": "r",
    "APPEND {box} {{4+}}\r\na: b": "i",
    "GETACL {box}": "a",
    'SETACL {box} anyone ""': "a",
    "DELETEACL {box} anyone": "a",
    "LISTRIGHTS {box} ann": "a",
    "DELETE {box}": "x",
}
# Commands in the selected mailbox, with the rights that each needs.
WORKING = {
    "STORE 1 +FLAGS (\\Seen)": "s",
    "STORE 1 +FLAGS (\\Deleted)": "t",
    "STORE 1 +FLAGS (\\Flagged)": "w",
    "STORE 1 +FLAGS (word)": "w",
    "STORE 1 FLAGS (\\Seen \\Flagged word)": "stw",
    "EXPUNGE": "e",
    "UID EXPUNGE 1": "e",
    "MOVE 1 INBOX": "te",
    "UID MOVE 1 INBOX": "te",
    "REPLACE 1 INBOX {4+}\r\na: b": "te",
    "UID REPLACE 1 INBOX {4+}\r\na: b": "te",
    "FETCH 1 (FLAGS UID)": "",
    "SEARCH ALL": "",
    "COPY 1 INBOX": "",
    "NOOP": "",
    "CLOSE": "",
}
# Without rights, these commands must answer exactly as for a mailbox that does not exist.
PROBING_COMMANDS = (
    *NAMING,
    "MYRIGHTS {box}",
    'RENAME {box} "Other Users/demo/Elsewhere"',
    "RENAME INBOX {box}",
    "CREATE {box}",
    "CREATE {below}",
    'LIST "" {box} RETURN (STATUS (MESSAGES) MYRIGHTS)',
    "SUBSCRIBE {box}",
    'LSUB "" {box}',
    'LIST (SUBSCRIBED) "" *',
    "UNSUBSCRIBE {box}",
    "GETMETADATA {box} /shared/comment",
    'SETMETADATA {box} (/private/comment "x")',
    "ESEARCH IN (mailboxes {box}) ALL",
    "NOTIFY SET STATUS (mailboxes {box} (MessageNew MessageExpunge))",
    "NOTIFY NONE",
    "SELECT INBOX",
    "COPY 1 {box}",
    "MOVE 1 {box}",
    "REPLACE 1 {box} {{4+}}\r\na: b",
)
_ANY = {"STORE 1 FLAGS (\\Seen \\Flagged word)"}
"""Any of the rights will do."""


class RightsTests(unittest.TestCase):
    """The matrix of rights and commands."""

    sets: ClassVar[list[frozenset[str]]] = [
        ALL_RIGHTS,
        frozenset(),
        *(ALL_RIGHTS - {letter} for letter in LETTERS),
        frozenset("l"),
        frozenset("lr"),
    ]

    async def start_server(self, rights: frozenset[str], *, own_seen: bool = False) -> tuple[MemoryDialogServer, Any]:
        """Return a server where the reader has these rights in Work, and the reader's connection."""
        owner = Account(OWNER, "secret", [], mailboxes=[("Work", None, False)])
        mail = b"Subject: one\r\n\r\ntext\r\n"
        owner.messages = [("Work", [], b"", mail)]
        reader = Account(READER, "secret", [], messages=[("INBOX", [], b"", mail)])
        settings = {"sharing": "yes", "seen_per_user": "yes" if own_seen else "no"}
        dialog = Dialog("rights", [owner, reader], settings, (), [])
        world = MemoryDialogServer(dialog)
        await world.set_up()
        world.factory = world.imap()
        work = (await world.store.mailboxes.find(world.ids[OWNER], "Work")).id
        await world.store.grants.change_rights(work, READER, RightsEdit.REPLACE, rights, negative=False)
        client = await world.connect()
        await client.line()
        await self.send_command(client, f"LOGIN {READER} secret")
        return world, client

    async def send_command(self, client: Any, command: str) -> list[str]:
        """Send a command and return the responses."""
        await client.send(f"t {command}\r\n".encode())
        lines: list[str] = []
        while not lines or not lines[-1].startswith("t "):
            line = await client.line()
            if line is None:
                raise AssertionError(f"{command}: no answer after {lines}")
            lines.append(line.decode())
        return lines

    # Covers Z1 of docs/develop/test-cases.md.
    async def test_imap_commands_that_name_a_shared_mailbox_need_the_matching_acl_right(self) -> None:
        for rights in self.sets:
            _, client = await self.start_server(rights)
            for template, needed in NAMING.items():
                answer = (await self.send_command(client, template.format(box=BOX)))[-1]
                where = f"{template} with {''.join(sorted(rights))!r}: {answer}"
                if needed in rights:
                    self.assertTrue(answer.startswith("t OK"), where)
                elif "l" in rights:
                    self.assertTrue(answer.startswith("t NO [NOPERM]"), where)
                else:
                    missing = (await self.send_command(client, template.format(box=NONE)))[-1]
                    self.assertEqual(answer, missing, where)
                    self.assertRegex(answer, r"t NO \[(NONEXISTENT|TRYCREATE)\]", where)

    # Covers P7, Z1 of docs/develop/test-cases.md.
    async def test_forbidden_mailbox_is_indistinguishable_from_a_missing_mailbox(self) -> None:
        answers = []
        for name in (BOX, NONE):
            _, client = await self.start_server(frozenset())
            said = []
            for template in PROBING_COMMANDS:
                command = template.format(box=name, below=name[:-1] + '/new"')
                said += [line.replace(name.strip('"'), "*") for line in await self.send_command(client, command)]
            answers.append(said)
        self.assertEqual(*answers)

    # Covers Z1 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_commands_in_a_selected_shared_mailbox_need_the_matching_acl_rights(self) -> None:
        await self.work_under_every_right(own_seen=False)

    # Covers Z1 of docs/develop/test-cases.md.
    @long_test
    async def test_acl_rights_are_also_enforced_with_per_user_seen_flags(self) -> None:
        await self.work_under_every_right(own_seen=True)

    async def work_under_every_right(self, *, own_seen: bool) -> None:
        """Try each command of `WORKING` in the mailbox."""
        for command, needed in WORKING.items():
            for rights in self.sets:
                if "r" not in rights:
                    continue
                _, client = await self.start_server(rights, own_seen=own_seen)
                opened = (await self.send_command(client, f"SELECT {BOX}"))[-1]
                self.assertTrue(opened.startswith("t OK"), opened)
                # RFC 4314 5.2: the right to change private flags does not make a mailbox READ-WRITE.
                self.assertEqual("[READ-WRITE]" in opened, bool(rights & set("iewt" if own_seen else "ieswt")), opened)
                answer = (await self.send_command(client, command))[-1]
                where = f"{command} with {''.join(sorted(rights))!r}: {answer}"
                enough = any if command in _ANY else all
                admitted = not needed or enough(letter in rights for letter in needed)
                self.assertEqual(answer.startswith("t OK"), admitted, where)

    # Covers Z1 of docs/develop/test-cases.md.
    async def test_acl_rights_determine_what_imap_reveals_about_a_shared_mailbox(self) -> None:
        for rights in self.sets:
            _, client = await self.start_server(rights)
            listed = await self.send_command(client, 'LIST "" "Other Users/*" RETURN (STATUS (MESSAGES))')
            shown = [line for line in listed if line.startswith("* LIST") and "demo/Work" in line]
            counted = [line for line in listed if line.startswith("* STATUS")]
            self.assertEqual((bool(shown), bool(counted)), ("l" in rights, rights >= set("lr")), listed)
            mine = await self.send_command(client, f"MYRIGHTS {BOX}")
            self.assertEqual(mine[-1].startswith("t OK"), bool(rights & set("lrikxa")), mine)

    # Covers Z1 of docs/develop/test-cases.md.
    async def test_creating_or_renaming_a_shared_mailbox_requires_acl_rights(self) -> None:
        for rights in self.sets:
            _, client = await self.start_server(rights)
            created = (await self.send_command(client, 'CREATE "Other Users/demo/Work/new"'))[-1]
            self.assertEqual(created.startswith("t OK"), "k" in rights, created)
            _, client = await self.start_server(rights)
            renamed = (await self.send_command(client, f'RENAME {BOX} "Other Users/demo/Elsewhere"'))[-1]
            self.assertTrue(renamed.startswith("t NO"), renamed)

    async def test_imap_store_ignores_flags_that_the_user_has_no_acl_right_to_set(self) -> None:
        world, client = await self.start_server(frozenset("lrs"))
        await self.send_command(client, f"SELECT {BOX}")
        await self.send_command(client, "STORE 1 FLAGS (\\Seen \\Flagged word)")
        row = await world.store.mailboxes.open(world.ids[OWNER], "Work", claim_recent=False)
        self.assertEqual((row.columns.flags[0], row.columns.keywords), (1, {}))

    async def test_imap_fetch_leaves_a_message_unseen_if_the_acl_forbids_setting_the_seen_flag(self) -> None:
        world, client = await self.start_server(frozenset("lrwt"))
        await self.send_command(client, f"SELECT {BOX}")
        await self.send_command(client, "FETCH 1 BODY[]")
        row = await world.store.mailboxes.open(world.ids[OWNER], "Work", claim_recent=False)
        self.assertEqual(row.columns.flags[0], 0)

    async def test_imap_close_expunges_nothing_if_the_user_lacks_the_acl_right_e(self) -> None:
        world, client = await self.start_server(frozenset("lrt"))
        await self.send_command(client, f"SELECT {BOX}")
        await self.send_command(client, "STORE 1 +FLAGS (\\Deleted)")
        await self.send_command(client, "CLOSE")
        self.assertEqual(await world.count(OWNER, "Work"), 1)


@long_test
class FewRightsTests(RightsTests):
    """The same for users who have hardly more than one right."""

    sets = [frozenset(letter + others) for others in ("", "l", "lr") for letter in LETTERS]
