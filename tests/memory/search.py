"""Searches in memory: `mail.searching.evaluate` gets the facts about each message."""

from array import array
from collections.abc import Sequence

import attrs

from sora.core import criteria as keys
from sora.core.uidset import UidSet
from sora.mail.searching.evaluate import MessageFacts, evaluate_criteria
from sora.storage.interfaces.model import SearchResult
from tests.memory.state import StoredMessage


def search(
    criteria: keys.SearchCriteria, messages: Sequence[StoredMessage], *, recent_from: int, uid_max: int
) -> SearchResult:
    """Return the messages that match criteria. `messages` ascend by UID."""
    resolved = keys.SearchCriteria(tuple(_resolve_uids(step, uid_max) for step in criteria.steps))
    uids, undecided = array("I"), array("I")
    for message in messages:
        result = evaluate_criteria(resolved, _make_facts(message, recent_from))
        if result is None:
            undecided.append(message.uid)
        elif result:
            uids.append(message.uid)
    return SearchResult(uids, undecided)


def _resolve_uids(step: keys.Step, uid_max: int) -> keys.Step:
    if isinstance(step, keys.UidCriterion):
        return attrs.evolve(step, uids=UidSet(tuple(step.uids.resolve(uid_max))))
    return step


def _make_facts(message: StoredMessage, recent_from: int) -> MessageFacts:
    return MessageFacts(
        uid=message.uid,
        flags=message.flags,
        keywords=frozenset(word.lower() for word in message.keywords),
        recent=message.uid >= recent_from,
        modseq=message.modseq,
        size=message.size,
        internal_date=message.internal_date,
        save_date=message.save_date,
        email_id=message.email,
        thread_id=message.thread,
        text=message.body.described,
        trace=message.trace,
    )
