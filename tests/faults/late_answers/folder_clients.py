"""Clients that change and watch folders: their names, subscriptions, counts and rights."""

import re
from random import Random
from typing import Final

import attrs

from tests.faults.late_answers.installation import DelayedInstallation, StoredMessage
from tests.faults.late_answers.message_clients import make_message
from tests.support.blocking_clients import BlockingImapClient, eventually, expect

_LIST_LINE: Final = re.compile(r'\* (?:LIST|LSUB) \((.*?)\) "/" ("[^"]*"|\S+)(?: \("OLDNAME" \(("[^"]*"|\S+)\)\))?')
_STATUS_LINE: Final = re.compile(r'\* STATUS ("[^"]*"|\S+) \((.*)\)')
_EVENTS: Final = "(MessageNew MessageExpunge FlagChange MailboxName)"


def make_guest_prefix(owner: str) -> str:
    """Return what precedes the names of an owner's mailboxes for others."""
    return f"Other Users/{owner.partition('@')[0]}/"


def _list_names(imap: BlockingImapClient, command: str, pattern: str) -> set[str]:
    lines = [_LIST_LINE.match(line.decode()) for line in imap.run(f'{command} "" "{pattern}"')]
    return {line[2].strip('"') for line in lines if line}


def _read_counts(items: str) -> dict[str, int]:
    return {name: int(count) for name, count in re.findall(r"(MESSAGES|UNSEEN) (\d+)", items)}


def _ask_status(imap: BlockingImapClient, name: str) -> dict[str, int] | None:
    """Return a mailbox's counts; None if STATUS is refused."""
    answer = imap.ask_imap(f'STATUS "{name}" (MESSAGES UNSEEN)')
    return _read_counts(answer.untagged[0].decode()) if answer.ok else None


def _count_messages(stored: list[StoredMessage], name: str) -> dict[str, int]:
    messages = [message for message in stored if message.mailbox_name == name]
    return {"MESSAGES": len(messages), "UNSEEN": sum("\\Seen" not in message.flags for message in messages)}


@attrs.define
class _ExpectedFolder:
    name: str
    messages: int = 0
    unseen: int = 0
    rights: str = ""
    """Those of the guest."""


class FolderOrganiser:
    """Changes one folder, which has one of two names. A second connection and a guest must see each change."""

    def __init__(self, installation: DelayedInstallation, number: int, owner: str, guest: str) -> None:
        self._installation, self._guest_address, self._prefix = installation, guest, make_guest_prefix(owner)
        self._imap = installation.open_imap(number, owner)
        self._observer = installation.open_imap(number + 1, owner)
        self._guest = installation.open_imap(number + 1, guest)
        self.names = {f"Box{number}a", f"Box{number}b"}
        self.folder: _ExpectedFolder | None = None

    def take_step(self, chance: Random) -> None:
        self._change_folder(chance)
        self._installation.check_visible(self._check_observers)

    def _change_folder(self, chance: Random) -> None:
        imap, folder = self._imap, self.folder
        if folder is None:
            self.folder = _ExpectedFolder(chance.choice(sorted(self.names)))
            imap.run(f"CREATE {self.folder.name}")
            return
        match chance.choices(("append", "read", "share", "rename", "subscribe", "delete"), (3, 1, 3, 2, 1, 1))[0]:
            case "append":
                imap.run(f"APPEND {folder.name}", make_message(chance))
                folder.messages, folder.unseen = folder.messages + 1, folder.unseen + 1
            case "read":
                for command in (f"SELECT {folder.name}", "UID STORE 1:* +FLAGS (\\Seen)", "UNSELECT"):
                    imap.run(command)
                folder.unseen = 0
            case "share":
                folder.rights = chance.choice([rights for rights in ("", "l", "lr") if rights != folder.rights])
                imap.run(f'SETACL {folder.name} {self._guest_address} "{folder.rights}"')
            case "rename":
                former, (folder.name,) = folder.name, self.names - {folder.name}
                imap.run(f"RENAME {former} {folder.name}")
            case "subscribe":
                is_subscribed = bool(_list_names(imap, "LSUB", folder.name))
                imap.run(f"{'UNSUBSCRIBE' if is_subscribed else 'SUBSCRIBE'} {folder.name}")
                self._installation.check_visible(lambda: self._check_subscription(folder.name, not is_subscribed))
            case "delete":
                imap.run(f"DELETE {folder.name}")
                self.folder = None

    def _check_subscription(self, name: str, is_subscribed: bool) -> None:
        expect(bool(_list_names(self._observer, "LSUB", name)) == is_subscribed, f"LSUB is outdated: {name}")

    def _check_observers(self) -> None:
        folder = self.folder or _ExpectedFolder("")
        listed, shared = _list_names(self._observer, "LIST", "*"), _list_names(self._guest, "LIST", "*")
        for name in sorted(self.names):
            exists = name == folder.name
            rights, path = folder.rights if exists else "", self._prefix + name
            expect((name in listed) == exists, f"LIST is outdated: {name} in {listed}, for {folder}")
            expect((path in shared) == bool(rights), f"a guest's LIST is outdated: {name} in {shared}, for {folder}")
            counts, wanted = _ask_status(self._observer, name), {"MESSAGES": folder.messages, "UNSEEN": folder.unseen}
            expect(counts == (wanted if exists else None), f"STATUS is outdated: {name} has {counts}, for {folder}")
            counts, wanted = _ask_status(self._guest, path), dict.fromkeys(wanted, folder.messages)
            expect(counts == (wanted if "r" in rights else None), f"a guest's STATUS is wrong: {counts}, for {folder}")

    def check_cache(self, stored: list[StoredMessage]) -> None:
        self._installation.check_visible(self._check_observers)


class FolderWatcher:
    """Learns the names and counts of folders from NOTIFY alone, and meanwhile asks for them on another connection."""

    def __init__(
        self,
        installation: DelayedInstallation,
        number: int,
        address: str,
        organisers: list[FolderOrganiser],
        *,
        prefix: str = "",
    ) -> None:
        """`prefix` precedes the names of the mailboxes for a guest."""
        self._organisers, self._prefix = organisers, prefix
        self._notified, self._polling = (installation.open_imap(number, address) for _ in range(2))
        self._folders: dict[str, dict[str, int]] = {}
        watched = f'subtree "{prefix[:-1]}"' if prefix else "personal"
        self._read_responses(self._notified.run(f"NOTIFY SET STATUS ({watched} {_EVENTS})"))

    def take_step(self, chance: Random) -> None:
        """Ask for what others are changing, so that outdated answers can reach the server's caches."""
        names = [name for organiser in self._organisers for name in sorted(organiser.names)] or ["INBOX", "Archive"]
        for name in chance.choices(names, k=3):
            _ask_status(self._polling, self._prefix + name)
        _list_names(self._polling, "LIST", "*")

    def _read_responses(self, lines: list[bytes]) -> None:
        for line in map(bytes.decode, lines):
            if listed := _LIST_LINE.match(line):
                name = listed[2].strip('"').removeprefix(self._prefix)
                counts = self._folders.pop((listed[3] or listed[2]).strip('"').removeprefix(self._prefix), {})
                if "\\NonExistent" not in listed[1]:
                    self._folders[name] = {} if "\\NoAccess" in listed[1] else counts
            elif status := _STATUS_LINE.match(line):
                name, counts = status[1].strip('"').removeprefix(self._prefix), _read_counts(status[2])
                is_new = "UIDVALIDITY" in status[2] and "MESSAGES" in counts
                self._folders[name] = counts if is_new else self._folders.get(name, {}) | counts

    def check_cache(self, stored: list[StoredMessage]) -> None:
        eventually(lambda: self._check_notified(stored))

    def _check_notified(self, stored: list[StoredMessage]) -> None:
        self._read_responses(self._notified.run("NOOP"))
        folders = [organiser.folder for organiser in self._organisers if organiser.folder is not None]
        visible = {folder.name: folder for folder in folders if folder.rights or not self._prefix}
        cached = {name for name in self._folders if name.startswith("Box")}
        expect(cached == visible.keys(), f"NOTIFY has left wrong names: {self._folders}, not {visible}")
        readable = [name for name, folder in visible.items() if "r" in folder.rights or not self._prefix]
        for name in readable if self._prefix else [*readable, "INBOX", "Archive"]:
            counts, wanted = self._folders[name], _count_messages(stored, name)
            if self._prefix:
                wanted["UNSEEN"] = wanted["MESSAGES"]
            is_right = "MESSAGES" in counts and counts.items() <= wanted.items()
            expect(is_right, f"NOTIFY has left wrong counts: {name} has {counts}, not {wanted}")
            counts = _ask_status(self._polling, self._prefix + name)
            expect(counts == wanted, f"STATUS is outdated: {name} has {counts}, not {wanted}")
