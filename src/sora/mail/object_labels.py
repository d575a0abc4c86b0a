"""The labels of objects: whose message a body is, for a rebuild of mail that is newer than the catalogue.

A label is a JSON array. Labels from before schema 76 name accounts only by their addresses.
"""

import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

from sora.core import flags
from sora.core.ids import NO_PERMANENT_ID, PermanentId
from sora.core.value import value
from sora.storage.interfaces.catalogue import CatalogueLocation
from sora.storage.interfaces.objects import LABEL_MAX


@value
class LabelledOwner:
    """An account in a label. One of the two fields may be empty."""

    address: str
    permanent_id: PermanentId = NO_PERMANENT_ID


def encode_label(places: Sequence[CatalogueLocation]) -> str:
    """Return a label with as many locations as fit. If not even one does, it lacks trace headers, or else mailboxes."""
    return (
        _join_within_limit(_to_json(encode_location(location)) for location in places)
        or _join_within_limit(
            _to_json({name: member for name, member in encode_location(location).items() if name != "trace"})
            for location in places
        )
        or encode_owners(list(dict.fromkeys(LabelledOwner(one.address, one.permanent_id) for one in places)))
    )


def encode_owners(owners: Sequence[LabelledOwner]) -> str:
    """Return a label with the accounts of the recipients, for a body that is not in a mailbox yet."""
    texts = [_to_json(_name_account(owner.address, owner.permanent_id)) for owner in owners]
    if sum(map(len, texts)) + len(texts) + len("[]") > LABEL_MAX:
        # More accounts fit without their addresses, which the catalogue has too.
        texts = [_to_json(_name_account("" if one.permanent_id else one.address, one.permanent_id)) for one in owners]
    return _join_within_limit(texts)


def _join_within_limit(texts: Iterable[str]) -> str:
    fitting_texts: list[str] = []
    room = LABEL_MAX - len("[]")
    for text in texts:
        room -= len(text) + 1
        if room < 0:
            break
        fitting_texts.append(text)
    return f"[{','.join(fitting_texts)}]" if fitting_texts else ""


def decode_label(label: str) -> tuple[list[CatalogueLocation], list[LabelledOwner]]:
    """Return the locations and the accounts in a label. Invalid entries are ignored."""
    places: list[CatalogueLocation] = []
    owners: list[LabelledOwner] = []
    try:
        values = json.loads(label) if label else []
    except (ValueError, RecursionError):
        values = []
    for member in values if isinstance(values, list) else []:
        try:
            if "mailbox" in member:
                places.append(decode_location(member))
            else:
                owners.append(_read_owner(member))
        except (KeyError, TypeError, ValueError, OverflowError, AttributeError):
            continue
    return places, owners


def _to_json(member: Any) -> str:
    # Signing a request may replace several spaces by one.
    return json.dumps(member, separators=(",", ":")).replace(" ", "\\u0020")


def encode_location(location: CatalogueLocation) -> dict[str, Any]:
    """Return the JSON object for a location."""
    fields = {
        **_name_account(location.address, location.permanent_id),
        "mailbox": location.mailbox,
        "box": location.mailbox_id,
        "uidvalidity": location.uid_validity,
        "uid": location.uid,
        "date": int(location.internal_date.timestamp()),
        "flags": flags.join_flags(location.flags, location.keywords),
        "trace": location.trace.decode("utf-8", "surrogateescape"),
    }
    return fields if location.special_use is None else {**fields, "use": location.special_use}


def decode_location(member: Any) -> CatalogueLocation:
    """Return the location in a JSON object. An invalid one raises the error of the failed conversion."""
    bits, keywords = flags.split_flags(str(member["flags"]).split())
    use = member.get("use")
    return CatalogueLocation(
        address=str(member["account"]),
        mailbox=str(member["mailbox"]),
        special_use=None if use is None else str(use),
        uid_validity=int(member["uidvalidity"]),
        uid=int(member["uid"]),
        internal_date=datetime.fromtimestamp(int(member["date"]), UTC),
        flags=bits,
        keywords=keywords,
        trace=str(member.get("trace", "")).encode("utf-8", "surrogateescape"),
        permanent_id=_read_owner(member).permanent_id,
        mailbox_id=int(member.get("box", 0)),
    )


def _name_account(address: str, permanent_id: PermanentId) -> dict[str, Any]:
    """Return the members that name an account. The id is in Base64, because labels have little room."""
    short_id = permanent_id and urlsafe_b64encode(UUID(permanent_id).bytes).decode().rstrip("=")
    return {name: text for name, text in (("account", address), ("id", short_id)) if text}


def _read_owner(member: Any) -> LabelledOwner:
    if "id" not in member:
        return LabelledOwner(str(member["account"]))
    permanent_id = PermanentId(str(UUID(bytes=urlsafe_b64decode(member["id"] + "=="))))
    return LabelledOwner(str(member.get("account", "")), permanent_id)
