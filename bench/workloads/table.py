"""All workloads by name, in the order in which they are measured."""

from collections.abc import Callable
from functools import partial

import attrs

from bench.measurement import Measurement
from bench.servers.server import RestartCaches
from bench.workloads.account_search import KINDS, search_account
from bench.workloads.bystander import FLOODS, wait_beside_busy_clients, wait_beside_neighbour
from bench.workloads.changes import append, copy_all, expunge_all, move_all, store_all, store_single_flags
from bench.workloads.clicks import IMAP_KINDS, JMAP_KINDS, click_by_imap, click_by_jmap
from bench.workloads.day import DAY_KINDS, act_after_restart
from bench.workloads.deliveries import LARGE, SMALL, deliver, deliver_to_many
from bench.workloads.fetches import fetch_mailbox, fetch_new_mailbox, select_again, select_mailbox
from bench.workloads.idle import hold_idle_sessions, notify_listeners
from bench.workloads.large_mailbox import COMMANDS, run_on_large_mailbox
from bench.workloads.mixed import mix_reads_and_changes
from bench.workloads.searches import (
    ARRIVAL_QUERIES,
    QUERIES,
    search_flags,
    search_new_mailboxes,
    search_repeatedly,
    search_while_mail_arrives,
)
from bench.workloads.sessions import (
    fetch_with_pop3,
    reconnect_phones,
    sign_in,
    synchronize_large_inbox,
    synchronize_phones,
)
from bench.workloads.stored_size import measure_stored_size


@attrs.frozen
class Workload:
    """A function that measures one round, and how the benchmark uses it."""

    item: str
    """What the figures count."""
    measure: Callable[[Measurement], None]
    round_count_max: int = 100
    only_by_name: bool = False
    """Whether the workload is measured only if its name is given, because its preparation takes long."""
    includes_proxies: bool = False
    is_repeated: bool = False
    """Whether unchanged mail is asked about again and again, so that a server can answer from its caches."""
    uses_text_index: bool = False


_LARGE_PHONES = (1, 1), (1, 8), (10, 1), (10, 8), (100, 1)
"""Thousands of messages in an inbox, and connections."""
_FLAGS = "(UID FLAGS)"
_ENVELOPES = "(UID FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODYSTRUCTURE)"
_fetch_flags = partial(fetch_mailbox, attributes=_FLAGS)
_fetch_envelopes = partial(fetch_mailbox, attributes=_ENVELOPES)
_fetch_bodies = partial(fetch_mailbox, attributes="(UID BODY.PEEK[])", limit=1000)

WORKLOADS: dict[str, Workload] = {
    # This is first, because space that other workloads have freed would hide a part of the growth.
    "size": Workload("message", measure_stored_size, round_count_max=1),
    **{
        f"deliver-{octets // 1024}k-{count}": Workload(
            "message", partial(deliver, octets=octets, connection_count=count)
        )
        for octets in (SMALL, LARGE)
        for count in (1, 8, 32)
    },
    "deliver-to-20": Workload("message", deliver_to_many),
    "deliver-to-20-2k-1": Workload("message", partial(deliver_to_many, connection_count=1)),
    "deliver-to-20-30k-8": Workload("message", partial(deliver_to_many, octets=LARGE)),
    "mixed": Workload("command", mix_reads_and_changes),
    "login": Workload("session", partial(sign_in, connection_count=16), includes_proxies=True),
    **{f"login-{count}": Workload("session", partial(sign_in, connection_count=count)) for count in (1, 8)},
    "phone": Workload("session", synchronize_phones),
    **{
        f"phone-{thousands}k-{count}": Workload(
            "session", partial(synchronize_large_inbox, message_count=1_000 * thousands, connection_count=count)
        )
        for thousands, count in _LARGE_PHONES
    },
    "reconnect": Workload("session", reconnect_phones, is_repeated=True),
    "pop3-fetch": Workload("session", partial(fetch_with_pop3, listings=["LIST"], message_count=100), is_repeated=True),
    "pop3-fetch-1": Workload(
        "session", partial(fetch_with_pop3, listings=["LIST"], message_count=100, connection_count=1), is_repeated=True
    ),
    "pop3-nothing-new": Workload("session", partial(fetch_with_pop3, listings=["LIST", "UIDL"]), is_repeated=True),
    "select": Workload("command", select_mailbox, is_repeated=True),
    "select-again": Workload("command", select_again, is_repeated=True),
    "flags-first": Workload("message", partial(fetch_new_mailbox, attributes=_FLAGS)),
    "flags": Workload("message", _fetch_flags, is_repeated=True),
    "envelopes-first": Workload("message", partial(fetch_new_mailbox, attributes=_ENVELOPES)),
    "envelopes": Workload("message", _fetch_envelopes, is_repeated=True),
    "bodies": Workload("message", _fetch_bodies, includes_proxies=True, is_repeated=True),
    "search-flags": Workload("command", search_flags, is_repeated=True),
    **{f"{name}-first": Workload("command", partial(search_new_mailboxes, name=name)) for name in QUERIES},
    **{
        name: Workload(
            "command", partial(search_repeatedly, name=name), is_repeated=True, uses_text_index=query.uses_index
        )
        for name, query in QUERIES.items()
    },
    **{
        f"search-arriving-{name}": Workload("command", partial(search_while_mail_arrives, name=name))
        for name in ARRIVAL_QUERIES
    },
    "append": Workload("message", append),
    "append-1": Workload("message", partial(append, connection_count=1)),
    "multiappend": Workload("message", partial(append, connection_count=1, batch_size=25)),
    "store": Workload("command", store_single_flags),
    "store-1": Workload("command", partial(store_single_flags, connection_count=1)),
    "store-all": Workload("message", store_all),
    "copy": Workload("message", copy_all),
    "move": Workload("message", move_all),
    "expunge": Workload("message", expunge_all),
    "idle-notify": Workload("delivery", partial(notify_listeners, worker_count=1)),
    "idle-notify-2": Workload("delivery", partial(notify_listeners, worker_count=2)),
    "idle-10k": Workload("session", partial(hold_idle_sessions, tls=False), round_count_max=1, includes_proxies=True),
    "idle-10k-tls": Workload(
        "session", partial(hold_idle_sessions, tls=True), round_count_max=1, includes_proxies=True
    ),
    # The other workloads restart the servers.
    **{
        f"bystander-{name}": Workload("NOOP", partial(wait_beside_neighbour, flood=flood), round_count_max=1)
        for name, flood in FLOODS.items()
    },
    "bystander-200": Workload("NOOP", wait_beside_busy_clients, round_count_max=1),
    "bodies-disk": Workload("message", partial(_fetch_bodies, restart=RestartCaches.ALL)),
    "flags-restart": Workload("message", partial(_fetch_flags, restart=RestartCaches.PAGE_CACHE)),
    "envelopes-restart": Workload("message", partial(_fetch_envelopes, restart=RestartCaches.PAGE_CACHE)),
    "flags-cold": Workload("message", partial(_fetch_flags, restart=RestartCaches.NONE)),
    "envelopes-cold": Workload("message", partial(_fetch_envelopes, restart=RestartCaches.NONE)),
    **{
        f"find-{kind}": Workload(
            "search", partial(search_account, kind=kind), round_count_max=1, only_by_name=True, uses_text_index=True
        )
        for kind in KINDS
    },
    **{
        f"click-{kind}": Workload(
            "message" if kind in ("move", "destroy") else "command", partial(click, kind=kind), only_by_name=True
        )
        for click, kinds in ((click_by_jmap, JMAP_KINDS), (click_by_imap, IMAP_KINDS))
        for kind in kinds
    },
    **{
        f"day-{kind}": Workload("action", partial(act_after_restart, kind=kind), only_by_name=True)
        for kind in DAY_KINDS
    },
    **{
        f"large-{name}": Workload(
            "message", partial(run_on_large_mailbox, name=name), round_count_max=3, only_by_name=True
        )
        for name in COMMANDS
    },
}

WORKLOAD_GROUPS: dict[str, list[str]] = {
    "everyday": [
        *(f"deliver-{size}-{count}" for size in ("2k", "30k") for count in (1, 8, 32)),
        *("deliver-to-20-2k-1", "deliver-to-20-30k-8", "login-1", "login-8"),
        *(f"phone-{thousands}k-{count}" for thousands, count in _LARGE_PHONES),
        *("append-1", "append", "multiappend", "copy", "move", "store-all", "expunge", "store-1", "store"),
        *("pop3-fetch-1", "pop3-fetch", "mixed"),
    ]
}
"""Further names for `--only`. `everyday` has the 27 workloads of deliveries, changes and sessions."""
