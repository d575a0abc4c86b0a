"""The driver for a query in a PostgreSQL database, such as that of PostfixAdmin."""

import math
import os
import socket
import ssl
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from threading import Timer
from typing import Any, Final
from urllib.parse import unquote

import psycopg2

from sora.config.directory import DirectorySection, SqlDirectorySection
from sora.config.storage import is_local_host
from sora.core.errors import DirectoryUnavailable
from sora.directory import people
from sora.directory.people import DirectoryGroup, DirectoryListing, DirectoryPerson, PasswordVerdict
from sora.protocols.sasl.passwords import find_problem, verify_password

_BY_ADDRESSES: Final = "address = ANY (%(addresses)s::text[]) OR aliases::text[] && %(addresses)s::text[]"
_LISTING_TIMEOUTS: Final = 12
"""How many times `timeout` the query for all people may take."""


class SqlDirectoryConnection:
    """`directory.people.DirectoryConnection` for a query."""

    def __init__(self, section: DirectorySection, settings: SqlDirectorySection) -> None:
        self._settings = settings
        self._domains = section.domains
        self._timeout = section.timeout
        self._connection: Any = None
        self._hosts = deque(settings.hosts)
        """The host in use comes first."""
        self._has_groups = False
        self.server = ", ".join(settings.hosts)

    def find_by_addresses(self, addresses: Sequence[str]) -> list[DirectoryPerson]:
        """Return the people who have one of the addresses."""
        return self._select(_BY_ADDRESSES, self._timeout, addresses=people.list_spellings(addresses))

    def find_by_id(self, person_id: str) -> list[DirectoryPerson]:
        """Return the people with an id."""
        return self._select("id::text = %(id)s", self._timeout, id=unquote(person_id))

    def find_disabled(self, person_ids: Sequence[str]) -> set[str]:
        """Return nothing, because sora cannot look beyond the query."""
        return set()

    def list_entries(self) -> DirectoryListing:
        """Return all people, and the groups that have members."""
        found = self._select("true", _LISTING_TIMEOUTS * self._timeout)
        groups = list(dict.fromkeys(group for person in found for group in person.groups))
        ids = [group.id for group in groups if group.id]
        if len(set(ids)) < len(ids):
            return DirectoryListing(found, None, "the query gives several names to one id in group_ids")
        return DirectoryListing(found, groups if self._has_groups else None)

    def check_password(self, person: DirectoryPerson, password: bytes) -> PasswordVerdict:
        """Return whether a password matches the person's hash. No lock-out needs protection here."""
        return PasswordVerdict.ACCEPTED if verify_password(password, person.password_hash) else PasswordVerdict.REFUSED

    def describe_search(self, address: str) -> str:
        """Return the search for an address."""
        return f"rows of the query with {address} in address or aliases, as {self._settings.user}"

    def close(self) -> None:
        """Close the connection, if it is open."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def _select(
        self, condition: str, seconds: float, *, addresses: Sequence[str] = (), id: str = ""
    ) -> list[DirectoryPerson]:
        query = self._settings.query.rstrip("; \n").replace("%", "%%")
        statement = (
            f"SET LOCAL statement_timeout = {math.ceil(seconds * 1000)};"  # noqa: S608  the query is the operator's
            f" SELECT id::text, address, aliases::text[], password_hash, to_jsonb(people) FROM ({query}\n) AS people"
            f" WHERE {condition}"
        )
        while True:
            # The server may have closed a connection that was open.
            is_new = self._connection is None
            try:
                if is_new:
                    self._connect()
                with self._connection.cursor() as cursor:
                    values = {"addresses": list(filter(self._can_encode, addresses)), "id": id}
                    with self._limit_silence(seconds + self._timeout / 2), self._connection:
                        cursor.execute(statement, values)
                    return [self._make_person(*row) for row in cursor]
            except psycopg2.Error as error:
                self.close()
                if is_new or isinstance(error, psycopg2.errors.QueryCanceled):
                    reason = str(error).strip().partition("\n")[0]
                    raise DirectoryUnavailable(f"{self.server}: {reason}") from None

    @contextmanager
    def _limit_silence(self, seconds: float) -> Iterator[None]:
        """End the connection if a block takes too long. A frozen server ends no statement, and its host answers TCP."""
        with socket.socket(fileno=os.dup(self._connection.fileno())) as copy:

            def give_up() -> None:
                self._hosts.rotate(-1)
                with suppress(OSError):
                    copy.shutdown(socket.SHUT_RDWR)

            timer = Timer(seconds, give_up)
            timer.start()
            try:
                yield
            finally:
                timer.cancel()
                timer.join()

    def _can_encode(self, text: str) -> bool:
        """Return whether the database's encoding has all characters of a text. Others would make the query fail."""
        encoding = self._connection.get_parameter_status("server_encoding")
        # A database in SQL_ASCII stores any octets.
        codec = "utf-8" if encoding == "SQL_ASCII" else psycopg2.extensions.encodings.get(encoding, "ascii")
        return text.encode(codec, "ignore").decode(codec) == text

    def _connect(self) -> None:
        """Connect to the first host that answers. libpq gives up at a load balancer that accepts and then closes."""
        failures = []
        for _ in range(len(self._hosts)):
            try:
                return self._connect_to_host(self._hosts[0])
            except psycopg2.OperationalError as error:
                failures.append(error)
                self._hosts.rotate(-1)
        raise failures[0]

    def _connect_to_host(self, host: str) -> None:
        settings = self._settings
        uses_tls = not all(map(is_local_host, settings.hosts)) if settings.tls is None else settings.tls
        self._connection = psycopg2.connect(
            host=host,
            port=settings.port,
            dbname=settings.name,
            user=settings.user,
            password=None if settings.password is None else settings.password.reveal(),
            # Only the configured password is sent, never one from the home directory of whoever runs a command.
            passfile=f"{os.devnull}/none",
            sslmode="verify-full" if uses_tls else "disable",
            sslrootcert=str(settings.ca_file or ssl.get_default_verify_paths().cafile) if uses_tls else None,
            connect_timeout=math.ceil(self._timeout),
            keepalives_idle=math.ceil(self._timeout),
            keepalives_interval=1,
            tcp_user_timeout=math.ceil(self._timeout * 2000),
            client_encoding="UTF8",
            application_name="sora directory",
        )
        self._connection.readonly = True

    def _make_person(
        self, id: str | None, address: str | None, aliases: list[str] | None, hash: str | None, row: dict[str, Any]
    ) -> DirectoryPerson:
        groups = row.get("groups") or []
        if not isinstance(groups, list) or row.get("active") not in (True, False, None):
            raise DirectoryUnavailable("the query must return groups as an array, and active as a boolean")
        ids = row.get("group_ids") or [None] * len(groups)
        if not isinstance(ids, list) or len(ids) != len(groups):
            raise DirectoryUnavailable("the query must return group_ids as an array with an id for each of groups")
        self._has_groups = "groups" in row
        own_groups = (
            DirectoryGroup(
                people.encode_id(b"" if key is None else str(key).encode()), people.make_group_name(name), name
            )
            for key, name in zip(ids, (str(group or "") for group in groups), strict=True)
            if name
        )
        hash = str(hash or "")
        # `!` and `*` are the usual ways to say that there is no password.
        problem = find_problem(hash) if hash[:1] not in ("", "!", "*") else None
        return DirectoryPerson(
            id=people.encode_id((id or "").encode()),
            label=id or str(address),
            addresses=people.select_addresses(map(str, filter(None, (address, *(aliases or ())))), self._domains),
            primary_addresses=people.select_addresses([str(address or "")], self._domains),
            name=people.clean_name(str(row.get("name") or "")),
            quota=people.read_quota(str(row.get("quota") or "")),
            groups=tuple(dict.fromkeys(own_groups)),
            is_enabled=bool(row.get("active", True)),
            password_stamp=people.make_password_stamp(hash.encode()),
            lacks_password=not hash,
            password_problem="" if problem is None else f"the password hash cannot be used: {problem}",
            password_hash=hash,
        )
