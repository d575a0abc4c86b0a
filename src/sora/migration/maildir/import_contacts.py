"""Imports the contacts that an export has written beside the mail.

Like other settings, a card follows the export until somebody changes or deletes it here. No card is removed.
"""

import hashlib
from typing import Any, Final

from sora.config.servers import USER_API, ServerSection
from sora.core.errors import Impossible, LimitReached
from sora.mail.account_report import AccountReport, format_places
from sora.migration.bulk_run import BulkRun
from sora.migration.safe_files import PathUnreadable, read_file
from sora.migration.settings_merge import ImportedSetting, SettingsMerge
from sora.protocols.jmap.contact_cards import check_card, encode_card
from sora.protocols.jmap.errors import RequestError, SetError
from sora.protocols.jmap.requests import parse_i_json
from sora.storage.interfaces.contacts import FIRST_BOOK, CardContent, CardOutcome, StoredCard, iterate_card_pages

CONTACTS_FILE: Final = "sora-contacts.json"
_FILE_SIZE_FACTOR: Final = 4
"""How much larger than its cards the file may be, because it has spaces, and escapes for characters beyond ASCII."""


def _hash_card(card: CardContent) -> str:
    return hashlib.sha256(f"{card.text}\n{card.media}".encode()).hexdigest()[:16]


class ContactImport:
    """The import of one Maildir's contacts, under the limits that JMAP has for them."""

    def __init__(self, run: BulkRun, merge: SettingsMerge, report: AccountReport) -> None:
        self._run = run
        self._contacts = run.storage.store.contacts
        self._merge = merge
        self._report = report
        self._limits = next(iter(run.configuration.list_started_servers(USER_API)), ServerSection())

    async def import_contacts(self, root: int) -> None:
        """Import the cards of the Maildir whose descriptor is `root`. New ones go into the first address book."""
        cards = {}
        for number, value in enumerate(await self._run.threads.run(self._read_file, root), 1):
            try:
                card = self._make_content(value)
            except SetError as error:
                self._report.add_problem(CONTACTS_FILE, f"card {number}: {error.description}")
            else:
                cards[card.uid] = card
        if not cards:
            return
        pages = iterate_card_pages(self._contacts, self._merge.account)
        present = {card.content.uid: card async for page in pages for card in page}
        outcome = await self._merge.merge_settings(
            ImportedSetting.CONTACT,
            {uid: _hash_card(card) for uid, card in cards.items()},
            {uid: _hash_card(card.content) for uid, card in present.items()},
            lambda uid: self._write_card(cards[uid], present.get(uid)),
            is_answered=cards.__contains__,
        )
        if differing := [uid for uid in outcome.spared if uid in present]:
            self._report.add_remark(CONTACTS_FILE, f"these cards differ here, and stay: {format_places(differing)}")
        for reason in {str(error) for error in outcome.refused.values()}:
            refused = [uid for uid, error in outcome.refused.items() if str(error) == reason]
            self._report.add_problem(CONTACTS_FILE, f"{format_places(refused)}: {reason}")

    def _read_file(self, root: int) -> list[Any]:
        size_max = _FILE_SIZE_FACTOR * self._limits.max_size_contacts
        try:
            values = parse_i_json(read_file(CONTACTS_FILE, within=root, size_max=size_max)[0])
        except FileNotFoundError:
            return []
        except (PathUnreadable, RequestError) as error:
            self._report.add_problem(CONTACTS_FILE, str(error).replace("the request", "it"))
            return []
        if not isinstance(values, list):
            self._report.add_problem(CONTACTS_FILE, "it is no JSON array of cards")
            return []
        return values

    def _make_content(self, card: Any) -> CardContent:
        """Return a card of the file for the store. Raises `SetError`."""
        if not isinstance(card, dict) or not {"@type", "version", "uid", "created", "updated"} <= card.keys():
            raise SetError("invalidProperties", "it needs @type, version, uid, created and updated")
        check_card(card)
        if any("blobId" in entry for entry in card.get("media", {}).values()):
            raise SetError("invalidProperties", "its media need a uri instead of a blobId")
        content = CardContent(FIRST_BOOK, card["uid"], *encode_card(card))
        if content.size > (size_max := self._limits.max_size_contact):
            raise SetError("tooLarge", f"it has {content.size} bytes, but the limit is {size_max} (max_size_contact)")
        return content

    async def _write_card(self, card: CardContent, present: StoredCard | None) -> None:
        account, size_max = self._merge.account, self._limits.max_size_contacts
        if present is None:
            count_max = self._limits.max_contacts
            ((outcome, _),) = await self._contacts.add_cards(account, [card], count_max=count_max, size_max=size_max)
        else:
            content = CardContent(present.content.book, card.uid, card.text, card.media)
            changed = StoredCard(present.id, present.version, content)
            outcome = await self._contacts.replace_card(account, changed, size_max=size_max)
        if outcome is CardOutcome.OVER_LIMIT:
            raise LimitReached("the account has no room for more contacts (max_contacts, max_size_contacts)")
        if outcome is not CardOutcome.STORED:
            raise Impossible("changed here during the import: repeat the command")
