"""Stores the accounts, mailboxes and messages to rebuild in a temporary file, to limit memory use.

An account is named by its permanent id, called its owner here. Everything here blocks.
"""

import json
import sqlite3
from collections.abc import Iterator, Sequence
from typing import Any, Final
from uuid import NAMESPACE_URL, uuid5

import attrs

from sora.core.addressing.address import find_released_address
from sora.core.ids import AccountId, PermanentId
from sora.recovery.catalogue.formats import (
    CatalogueMailbox,
    CatalogueMessage,
    CatalogueRecord,
    decode_record,
    derive_uid_validity,
)
from sora.storage.packs import find_content_name

_TABLES: Final = """
CREATE TABLE accounts (owner TEXT PRIMARY KEY, record BLOB, at REAL, is_deleted INTEGER);
CREATE TABLE ids (database TEXT, id INTEGER, owner TEXT, record BLOB, is_deleted INTEGER, PRIMARY KEY (database, id));
CREATE INDEX ids_owner ON ids (owner);
CREATE TABLE gone (owner TEXT PRIMARY KEY, at REAL);
CREATE TABLE purges (owner TEXT, at REAL, stored_at REAL);
CREATE INDEX purges_owner ON purges (owner);
CREATE TABLE names (address TEXT, owner TEXT, at REAL, is_primary INTEGER, is_released INTEGER,
                    PRIMARY KEY (address, owner));
CREATE INDEX names_owner ON names (owner);
CREATE TABLE disputed (address TEXT PRIMARY KEY);
CREATE TABLE boxes (owner TEXT, uid_validity INTEGER, name TEXT, special_use TEXT, uid_next INTEGER, modseq INTEGER,
                    id INTEGER, PRIMARY KEY (owner, uid_validity));
CREATE INDEX boxes_validity ON boxes (uid_validity);
CREATE TABLE box_ids (owner TEXT, uid_validity INTEGER, id INTEGER, PRIMARY KEY (owner, uid_validity, id));
CREATE TABLE awaited_parts (key TEXT PRIMARY KEY, owner TEXT);
CREATE TABLE messages (owner TEXT, uid_validity INTEGER, uid INTEGER, key TEXT, date INTEGER, flags INTEGER,
                       keywords TEXT, trace BLOB, unique_id TEXT, size INTEGER, content TEXT,
                       PRIMARY KEY (owner, uid_validity, uid)) WITHOUT ROWID;
CREATE TABLE claims (key TEXT PRIMARY KEY, scope TEXT);
CREATE INDEX messages_content ON messages (content);
CREATE TABLE supplemented (content TEXT, owner TEXT, PRIMARY KEY (content, owner)) WITHOUT ROWID;
CREATE TABLE shared (content TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE strays (key TEXT PRIMARY KEY, size INTEGER, modified REAL, owners TEXT);
"""


_MATCH_STATEMENT: Final = """
UPDATE messages SET key = CASE WHEN size IS NULL THEN ? ELSE key END, size = coalesce(size, ?) WHERE content = ?
"""
_MESSAGE_STATEMENT: Final = "INSERT OR IGNORE INTO messages VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
_NAME_STATEMENT: Final = """
INSERT INTO names VALUES (?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET at = excluded.at, is_primary = excluded.is_primary WHERE excluded.at > at
"""
_MAILBOX_STATEMENT: Final = """
INSERT INTO boxes VALUES (?, ?, ?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET uid_next = max(uid_next, excluded.uid_next), modseq = max(modseq, excluded.modseq)
"""
_LAST_RECORDED_HOLDER_STATEMENT: Final = """
SELECT owner, n.at FROM names AS n JOIN accounts USING (owner)
 WHERE address = ? AND NOT is_deleted AND NOT is_released ORDER BY n.at DESC LIMIT 1
"""
_DISPUTE_SHARED_STATEMENT: Final = """
INSERT OR IGNORE INTO disputed
SELECT address FROM names LEFT JOIN accounts USING (owner)
 WHERE NOT coalesce(is_deleted, false) AND NOT is_released GROUP BY address HAVING count(*) > 1
"""
# The first row of each account has its latest primary address.
_NAMES_STATEMENT: Final = """
SELECT owner, address, is_last_holder, at
  FROM (SELECT n.*,
               row_number() OVER (PARTITION BY address ORDER BY is_released, n.at DESC, owner) = 1 AS is_last_holder
          FROM names AS n LEFT JOIN accounts AS a USING (owner) WHERE NOT coalesce(a.is_deleted, false))
 ORDER BY owner, is_primary DESC, at DESC, address
"""


def derive_owner(name: str) -> PermanentId:
    """Return an id for an account that the object store knows only from before schema 76; each run gets the same."""
    return PermanentId(str(uuid5(NAMESPACE_URL, f"sora:{name}")))


def _load_record(data: bytes, is_deleted: int) -> CatalogueRecord:
    record = decode_record(data)
    return attrs.evolve(record, status="deleted") if is_deleted else record


@attrs.frozen
class PlannedAccount:
    """An account to rebuild."""

    owner: PermanentId
    address: str
    """The last primary address that is known of it."""
    aliases: tuple[str, ...]
    has_address: bool
    """False if another account has had that address since."""
    at: float
    """When it was last seen with that address, in seconds since 1970."""
    disputed_addresses: tuple[str, ...] = ()
    """Those of its last addresses that another account may have had after it."""

    def list_given_up_addresses(self, record: CatalogueRecord | None) -> list[str]:
        """Return the addresses about which the operator must decide. `record` is that of the account."""
        return sorted({*self.disputed_addresses, *(() if record is None else record.settings.given_up_addresses)})

    @property
    def parking_address(self) -> str:
        """The address under which it is rebuilt if another account has its own."""
        return f"recovered-{self.owner[:8]}@{self.address.rpartition('@')[2]}"

    @property
    def last_addresses(self) -> tuple[str, ...]:
        """The addresses that no other account has had after it."""
        return (self.address, *self.aliases) if self.has_address else self.aliases


@attrs.frozen
class PlannedMessage:
    """A message to rebuild."""

    entry: CatalogueMessage
    size: int | None
    """Octets of the object with its body; None if the object is missing."""


@attrs.frozen
class StrayBody:
    """A body whose mailbox is unknown."""

    key: str
    size: int
    modified: float
    owners: tuple[PermanentId, ...]
    """The accounts that had the body, if they are known."""


class RebuildPlan:
    """The accounts, mailboxes and messages to rebuild. Only one thread may use a plan at a time."""

    def __init__(self) -> None:
        # SQLite deletes a database without a name when it is closed.
        self._database = sqlite3.connect("", check_same_thread=False)
        self._database.executescript(_TABLES)

    def close(self) -> None:
        """Delete the plan."""
        self._database.close()

    # ------------------------------------------------------------ writing

    def add_account(self, database: str, record: CatalogueRecord, data: bytes) -> PermanentId:
        """Add a record with its object's `data`, and return its owner. The latest record of an account counts."""
        owner = record.permanent_id or derive_owner(f"{database}/{record.account}")
        is_deleted = record.status == "deleted" or self.is_gone(owner)
        self._database.execute(
            "INSERT OR REPLACE INTO ids VALUES (?, ?, ?, ?, ?)", (database, record.account, owner, data, is_deleted)
        )
        before = self.find_account(owner)
        if before is None or before.at <= record.at:
            row = owner, data, record.at, is_deleted
            self._database.execute("INSERT OR REPLACE INTO accounts VALUES (?, ?, ?, ?)", row)
            self._database.execute("DELETE FROM names WHERE owner = ?", (owner,))
            for address in (record.address, *record.aliases):
                self.add_name(address, owner, record.at, is_primary=address == record.address)
        return owner

    def add_name(self, address: str, owner: PermanentId, at: float, *, is_primary: bool = True) -> None:
        """Record that an account had an address at some time. One that it had released yields to any other holder."""
        released = find_released_address(address)
        self._database.execute(_NAME_STATEMENT, (released or address, owner, at, is_primary, released is not None))

    def add_labelled_name(self, address: str, owner: PermanentId, at: float) -> None:
        """Add the address in a label. If that takes it from another account of the catalogue, it is disputed.

        An old copy of the database writes new labels with old addresses, so only the operator can tell who is right.
        """
        last = self._database.execute(_LAST_RECORDED_HOLDER_STATEMENT, (address,)).fetchone()
        if last is not None and last[0] != owner and last[1] <= at and self.find_account(owner) is not None:
            self._database.execute("INSERT OR IGNORE INTO disputed VALUES (?)", (address,))
        self.add_name(address, owner, at)

    def dispute_shared_addresses(self) -> None:
        """Dispute each address that several accounts have had, because the records that would decide it are lost."""
        self._database.execute(_DISPUTE_SHARED_STATEMENT)

    def add_gone(self, marks: Sequence[tuple[str, float]]) -> None:
        """Record accounts that were deleted for good, each with the time of its mark, before any account is added."""
        self._database.executemany("INSERT OR IGNORE INTO gone VALUES (?, ?)", marks)

    def add_purges(self, purges: Sequence[tuple[str, float, float]]) -> None:
        """Record accounts that were purged, each with that time by the host's clock and by the object store's."""
        self._database.executemany("INSERT INTO purges VALUES (?, ?, ?)", purges)

    def remove_gone(self, owner: PermanentId, at: float) -> None:
        """Record that an account was present at some time, before it is added. A later mark stays."""
        self._database.execute("DELETE FROM gone WHERE owner = ? AND at <= ?", (owner, at))

    def claim_object(self, key: str, scope: str, is_used: bool) -> bool:
        """Return whether the body of a dedup scope may have an object. `is_used`: the database has a body with it."""
        self._database.execute("INSERT OR IGNORE INTO claims VALUES (?, ?)", (key, "" if is_used else scope))
        return self._database.execute("SELECT scope FROM claims WHERE key = ?", (key,)).fetchall() == [(scope,)]

    def add_mailbox(self, owner: PermanentId, box: CatalogueMailbox) -> None:
        """Add a mailbox. One that the plan has already only gets the higher numbers."""
        row = owner, box.uid_validity, box.name, box.special_use, box.uid_next, box.modseq, box.id
        self._database.execute(_MAILBOX_STATEMENT, row)
        self._database.execute("INSERT OR IGNORE INTO box_ids VALUES (?, ?, ?)", (owner, box.uid_validity, box.id))

    def await_parts(self, owner: PermanentId, keys: Sequence[str]) -> None:
        """Record the parts that the record of an account names."""
        self._database.executemany("INSERT OR IGNORE INTO awaited_parts VALUES (?, ?)", ((key, owner) for key in keys))

    def mark_parts_present(self, keys: Sequence[str]) -> None:
        """Record that the object store has these parts."""
        self._database.executemany("DELETE FROM awaited_parts WHERE key = ?", ((key,) for key in keys))

    def add_messages(
        self, owner: PermanentId, uid_validity: int, entries: Sequence[CatalogueMessage], size: int | None = None
    ) -> None:
        """Add messages, except those whose UIDs the plan has already."""
        rows = (
            (
                *(owner, uid_validity, entry.uid, entry.key, entry.date, entry.flags, json.dumps(entry.keywords)),
                *(entry.trace, entry.unique_id, size, find_content_name(entry.key)),
            )
            for entry in entries
        )
        self._database.executemany(_MESSAGE_STATEMENT, rows)

    def add_lacked_messages(
        self, parts: Sequence[tuple[PermanentId, int, list[CatalogueMessage]]], folder: str
    ) -> None:
        """Add the parts, each with owner and UIDVALIDITY, whose bodies a rebuild by an earlier release has lacked.

        A message whose mailbox is gone goes into `folder`. One whose body the account has got since is left out.
        """
        lacked = [
            (owner, validity, [entry for entry in entries if owner not in self.find_holders(entry.key)])
            for owner, validity, entries in parts
        ]
        for owner, validity, entries in lacked:
            target = validity
            if entries and not self.list_mailbox_ids(owner, validity):
                target = derive_uid_validity(validity, folder)
                self.add_mailbox(owner, CatalogueMailbox(folder, None, target, 1, 1))
            self.add_messages(owner, target, entries)

    def add_supplemented(self, owner: PermanentId, key: str) -> None:
        """Record that a supplement to the catalogue has all messages of an account with a body."""
        self._database.execute("INSERT OR IGNORE INTO supplemented VALUES (?, ?)", (find_content_name(key), owner))

    def add_shared(self, key: str) -> None:
        """Record that a supplement to the catalogue names a body, which several accounts may thus have."""
        self._database.execute("INSERT OR IGNORE INTO shared VALUES (?)", (find_content_name(key),))

    def add_stray(self, stray: StrayBody) -> None:
        """Add a body whose mailbox is unknown."""
        row = stray.key, stray.size, stray.modified, json.dumps(stray.owners)
        self._database.execute("INSERT OR REPLACE INTO strays VALUES (?, ?, ?, ?)", row)

    def match_objects(self, objects: Sequence[tuple[str, int, float]]) -> set[str]:
        """Record which objects have the bodies of planned messages, and their sizes; returns the keys of these objects.

        A body may have moved to a pack, or to another one, since the catalogue was written.
        """
        matched_keys = set()
        for key, size, _ in objects:
            if self._database.execute(_MATCH_STATEMENT, (key, size, find_content_name(key))).rowcount:
                matched_keys.add(key)
        return matched_keys

    # ------------------------------------------------------------ reading

    def find_account(self, owner: PermanentId) -> CatalogueRecord | None:
        """Return the catalogue's record of an account."""
        row = self._database.execute("SELECT record, is_deleted FROM accounts WHERE owner = ?", (owner,)).fetchone()
        return None if row is None else _load_record(*row)

    def list_records(self, owner: PermanentId) -> list[CatalogueRecord]:
        """Return the records of an account in the catalogues of all databases."""
        rows = self._database.execute("SELECT record, is_deleted FROM ids WHERE owner = ?", (owner,))
        return [_load_record(*row) for row in rows]

    def find_account_by_id(self, database: str, id: AccountId) -> tuple[PermanentId, CatalogueRecord] | None:
        """Return the owner and the record of an account by its number in a former database."""
        statement = "SELECT owner, record, is_deleted FROM ids WHERE database = ? AND id = ?"
        row = self._database.execute(statement, (database, id)).fetchone()
        return None if row is None else (row[0], _load_record(*row[1:]))

    def was_purged_after(self, owner: PermanentId, at: float, *, by_store: bool = False) -> bool:
        """Tell whether an account was purged after a time of a host's clock, or with `by_store` the object store's."""
        times = self._database.execute("SELECT at, stored_at FROM purges WHERE owner = ?", (owner,))
        return any(at < (stored_at if by_store else purged_at) for purged_at, stored_at in times)

    def is_gone(self, owner: PermanentId) -> bool:
        """Tell whether an account was deleted for good."""
        return bool(self._list_column("SELECT owner FROM gone WHERE owner = ?", owner))

    def is_deleted(self, owner: PermanentId) -> bool:
        """Tell whether an account was deleted, for good or not."""
        record = self.find_account(owner)
        return self.is_gone(owner) or (record is not None and record.status == "deleted")

    def list_recorded_holders(self, address: str) -> list[PermanentId]:
        """Return the accounts of the catalogue that have had an address."""
        return self._list_column("SELECT owner FROM names JOIN accounts USING (owner) WHERE address = ?", address)

    def list_mailbox_owners(self, uid_validity: int) -> list[PermanentId]:
        """Return the accounts of the catalogue that have a mailbox with a UIDVALIDITY."""
        statement = "SELECT owner FROM boxes JOIN accounts USING (owner) WHERE uid_validity = ?"
        return self._list_column(statement, uid_validity)

    def list_mailbox_ids(self, owner: PermanentId, uid_validity: int) -> list[int]:
        """Return the ids that a planned mailbox has had in the databases; 0 stands for an unknown one."""
        return self._list_column("SELECT id FROM box_ids WHERE owner = ? AND uid_validity = ?", owner, uid_validity)

    def summarize_absent_parts(self) -> list[tuple[PermanentId, str, int, str]]:
        """Return the accounts whose parts the object store lacks, with the address, the count and the first key."""
        rows = self._database.execute(
            "SELECT owner, record, count(*), min(key) FROM awaited_parts JOIN accounts USING (owner) GROUP BY owner"
        )
        return [(owner, decode_record(record).address, count, key) for owner, record, count, key in rows]

    def find_holders(self, key: str) -> set[PermanentId]:
        """Return the accounts that have messages with a body."""
        return set(self._list_column("SELECT owner FROM messages WHERE content = ?", find_content_name(key)))

    def list_supplemented(self, key: str) -> list[PermanentId]:
        """Return the accounts whose messages with a body come from a supplement."""
        return self._list_column("SELECT owner FROM supplemented WHERE content = ?", find_content_name(key))

    def is_shared(self, key: str) -> bool:
        """Tell whether a supplement names a body."""
        return bool(self._list_column("SELECT content FROM shared WHERE content = ?", find_content_name(key)))

    def find_latest_time(self) -> float:
        """Return when the latest record of an account was written, in epoch seconds; 0 if there is none."""
        return float(self._list_column("SELECT coalesce(max(at), 0) FROM accounts")[0])

    def list_accounts(self) -> list[PlannedAccount]:
        """Return the accounts to rebuild, ordered by address. Each address goes to the account that had it last."""
        accounts: dict[PermanentId, list[tuple[str, bool, float]]] = {}
        for owner, address, is_last_holder, at in self._database.execute(_NAMES_STATEMENT):
            accounts.setdefault(owner, []).append((address, bool(is_last_holder), at))
        disputed, planned = set(self._list_column("SELECT address FROM disputed")), []
        for owner, ((address, is_own, at), *others) in accounts.items():
            one = PlannedAccount(owner, address, tuple(alias for alias, is_last, _ in others if is_last), is_own, at)
            planned.append(attrs.evolve(one, disputed_addresses=tuple(disputed.intersection(one.last_addresses))))
        return sorted(planned, key=lambda account: account.address)

    def _list_column(self, statement: str, *values: Any) -> list[Any]:
        return [row[0] for row in self._database.execute(statement, values)]

    def list_mailboxes(self, owner: PermanentId) -> list[CatalogueMailbox]:
        """Return the mailboxes of an account, ordered by name."""
        rows = self._database.execute(
            "SELECT name, special_use, uid_validity, uid_next, modseq, id FROM boxes WHERE owner = ? "
            "ORDER BY name, uid_validity",
            (owner,),
        )
        return [CatalogueMailbox(*row) for row in rows]

    def count_messages(self, owner: PermanentId) -> tuple[int, int, int]:
        """Return the number of messages with an object, the octets of these objects, and the number without one."""
        statement = "SELECT count(size), coalesce(sum(size), 0), count(*) - count(size) FROM messages WHERE owner = ?"
        count, octets, lost_count = self._database.execute(statement, (owner,)).fetchone()
        return count, octets, lost_count

    def list_messages(self, owner: PermanentId, uid_validity: int, *, after: int, limit: int) -> list[PlannedMessage]:
        """Return up to `limit` messages of a mailbox with UIDs above `after`, ascending by UID."""
        rows = self._database.execute(
            "SELECT uid, key, date, flags, keywords, trace, unique_id, size FROM messages "
            "WHERE owner = ? AND uid_validity = ? AND uid > ? ORDER BY uid LIMIT ?",
            (owner, uid_validity, after, limit),
        )
        return [
            PlannedMessage(CatalogueMessage(uid, key, date, flags, tuple(json.loads(keywords)), trace, unique_id), size)
            for uid, key, date, flags, keywords, trace, unique_id, size in rows
        ]

    def list_strays(self, after: str, limit: int) -> list[StrayBody]:
        """Return up to `limit` bodies of unknown mailboxes with keys above `after`, ascending by key."""
        rows: Iterator[Any] = self._database.execute(
            "SELECT key, size, modified, owners FROM strays WHERE key > ? ORDER BY key LIMIT ?", (after, limit)
        )
        return [StrayBody(key, size, at, tuple(json.loads(owners))) for key, size, at, owners in rows]

    def count_strays(self) -> int:
        """Return the number of bodies whose mailbox is unknown."""
        return int(self._list_column("SELECT count(*) FROM strays")[0])
