"""An installation that judges organisations. Like Postfix, it brings local mail back from the relay."""

import itertools
import re
import time
from collections.abc import Iterator, Sequence
from typing import Any

import attrs

from tests.support.blocking_clients import send_by_lmtp
from tests.system.installation import Installation, SystemSettings
from tests.system.routes.laws import Finding, judge_letter
from tests.system.routes.organisation import RETURNING, Organisation
from tests.system.routes.site import SERVER_SCRIPTS, Site

_HURRIED_JOBS = ("uploader", "cleanup", "catalogue", "backup")
"""The tables by which the system test lets jobs run more often than usual. Routes do not depend on them."""
_QUEUE_TIMEOUT = 60.0
"""Seconds for which a queue may make no progress, before its mail counts as stuck."""
_POLL_INTERVAL = 0.2
_TRACE_DELAY = 1.5
"""Seconds after which the trace has a delivery."""


class RouteHost(Installation):
    """One node, or two cells behind a proxy, with the server's scripts."""

    def __init__(self, *, has_cells: bool, workers: int) -> None:
        cells = ("one", "two") if has_cells else ("one",)
        settings = attrs.evolve(
            SystemSettings.draw(0), cells=cells, workers=workers, has_directory=False, has_bucket=has_cells
        )
        super().__init__(settings, None)
        for name, text in SERVER_SCRIPTS.items():
            (self.folder / f"{name}.sieve").write_text(text)
        self._hops = itertools.count(1)
        self._returning: list[tuple[str, str, bytes]] = []
        """The sender, the recipient and the text of mail that the relay has to bring back."""

    def _list_node_tables(self, cell: str, node: str) -> Iterator[tuple[str, dict[str, Any]]]:
        yield from (table for table in super()._list_node_tables(cell, node) if table[0] not in _HURRIED_JOBS)
        yield "sieve", {name: [str(self.folder / f"{name}.sieve")] for name in SERVER_SCRIPTS}

    def judge(self, organisations: Sequence[Organisation]) -> list[tuple[Site, list[tuple[int, Finding]]]]:
        """Return each organisation as it was built, and its findings with the numbers of their letters."""
        sites = {site.label: site for site in (Site(self, one) for one in organisations)}
        for site in sites.values():
            site.build()
            site.send_early()
        self._drain_queues(sites, leaves_deferred=True)
        for site in sites.values():
            site.lift_obstacles()
            site.send_late()
        self._drain_queues(sites, leaves_deferred=False)
        time.sleep(_TRACE_DELAY)
        return [(site, _judge_site(site)) for site in sites.values()]

    def _list_queued(self, condition: str) -> list[tuple[str, int, str, str]]:
        sql = f"SELECT id, sender, concat_ws(' ', reason, recipient, error) FROM outbox WHERE {condition}"
        return [(cell, *row) for cell in self.settings.cells for row in self.query(cell, sql)]

    def _drain_queues(self, sites: dict[str, Site], *, leaves_deferred: bool) -> None:
        """Wait until the queues are empty, or have only mail that waits for room or for the end of a lock."""
        condition = "failed_at IS NULL"
        if leaves_deferred:
            condition += " AND next_at < now() + interval '1 minute' AND coalesce(error, '') NOT LIKE '%quota%'"
        earlier, deadline = None, 0.0
        while True:
            queued, has_relayed = self._list_queued(condition), bool(self.relay.received)
            self._empty_relay(sites)
            if not (queued or has_relayed or (self._returning and not leaves_deferred)):
                return
            if (ids := [row[:2] for row in queued]) != earlier or has_relayed:
                earlier, deadline = ids, time.monotonic() + _QUEUE_TIMEOUT
            elif time.monotonic() > deadline:
                break
            time.sleep(_POLL_INTERVAL)
        if not leaves_deferred:
            self._give_up(sites, queued)

    def _give_up(self, sites: dict[str, Site], queued: list[tuple[str, int, str, str]]) -> None:
        stuck = [(sender, f"for {recipient} in the relay") for sender, recipient, _ in self._returning]
        self._returning = []
        for cell, key, sender, text in queued:
            stuck.append((sender, text))
            self.call_api(cell, "DELETE", f"/relay/queue/{key}")
        messages = {subject: message for site in sites.values() for subject, message in site.messages.items()}
        for sender, text in stuck:
            # A message without a sender is blamed on the first one.
            messages.get(sender.partition("@")[0], next(iter(messages.values()))).waiting.append(text)

    def _empty_relay(self, sites: dict[str, Site]) -> None:
        """Count what has left, and bring back what is for this server."""
        while self.relay.received:
            mail = self.relay.received.pop(0)
            for recipient in mail.recipients:
                site, subject = sites[re.search(r"c\d+(?=\.\w+$)", recipient)[0]], str(mail.message["Subject"])
                local, domain = recipient.split("@")
                if domain.endswith(".test"):
                    site.messages[local].effects.update([subject] * subject.startswith("reply "))
                    continue
                if domain.startswith("outside."):
                    site.messages[subject].effects[target := f">{local}"] += 1
                    if not target.startswith(RETURNING):
                        continue
                    recipient = site.spell(target.removeprefix(RETURNING))
                received = f"Received: by relay.example id {next(self._hops)}\r\n".encode()
                self._returning.append((mail.sender, recipient, received + mail.data))
        door = self.find_door("lmtp")
        self._returning = [one for one in self._returning if send_by_lmtp(door, *one)[0] == "4"]


def _judge_site(site: Site) -> list[tuple[int, Finding]]:
    site.read_results()
    letters = enumerate(zip(site.organisation.letters, site.sent, strict=True))
    return [
        (number, one) for number, (letter, sent) in letters for one in judge_letter(site.organisation, letter, sent)
    ]
