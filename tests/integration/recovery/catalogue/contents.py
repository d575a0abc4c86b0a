"""Describes what a database has after a rebuild, in the form of `expected.json`."""

import json
from typing import Any

import attrs
from blake3 import blake3
from twisted.internet import reactor

from sora.mail.account_settings import read_scripts, read_settings
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.storing.importing import MailboxExporter
from sora.storage.interfaces.contacts import iterate_card_pages


async def describe_accounts(store: Any, objects: Any) -> dict[str, Any]:
    """Return all accounts by their addresses, as JSON values."""
    accounts = {}
    for row in await store.accounts.list_accounts():
        settings = await read_settings(store, row)
        listing = await store.mailboxes.read_listing(row.id)
        cards = [card.content async for page in iterate_card_pages(store.contacts, row.id) for card in page]
        accounts[row.address] = {
            "permanent_id": row.permanent_id,
            "status": row.status.value,
            "aliases": row.aliases,
            "given_up": row.given_up_addresses,
            "quota": settings.quota,
            "forward": settings.forward and [(one.address, one.permanent_id) for one in settings.forward.targets],
            "scripts": [attrs.astuple(script) for script in await read_scripts(store, row.id)],
            "contacts": [card.text for card in cards],
            "subscriptions": listing.subscriptions,
            "mailboxes": {box.name: await _describe_mailbox(store, objects, row.id, box) for box in listing.mailboxes},
        }
    return json.loads(json.dumps(accounts))


async def _describe_mailbox(store: Any, objects: Any, account: int, box: Any) -> dict[str, Any]:
    """Each message is one line: UID, flags, keywords, date, hash and subject."""
    columns = (await store.mailboxes.open(account, box.name, claim_recent=False)).columns
    flags = dict(zip(columns.uids, columns.flags, strict=True))
    reader = CachedBodyReader(store.bodies, objects, clock=reactor, memory_max=0)
    messages = []
    async for part in MailboxExporter(store.messages, reader).read_messages(box.id, columns.uids):
        for one in part:
            subject = one.raw.partition(b"Subject: ")[2].partition(b"\r\n")[0].decode("utf-8", "replace")
            messages.append(
                f"{one.uid} {flags[one.uid]} ({' '.join(columns.keywords.get(one.uid, ()))})"
                f" {one.internal_date.timestamp():.0f} {blake3(one.raw).hexdigest(4)}: {subject}"
            )
    reader.close()
    # The recovery folder is new, and so is its UIDVALIDITY.
    uid_validity = None if box.name == "Recovered" else box.uid_validity
    return {"use": box.special_use, "uid_validity": uid_validity, "messages": messages}
