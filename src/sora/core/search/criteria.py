"""Search criteria as a flat program in postfix order, which is evaluated without recursion.

RFC 3501 6.4.4, RFC 5032, RFC 6203, RFC 8474, RFC 8514. The IMAP parser builds the program, and the stores evaluate it.
`AndOperator`, `OrOperator` and `NotOperator` apply to the results of the steps before them. Texts are already decoded
and folded (`core.text`).
"""

from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from enum import Enum
from typing import TypeGuard

import attrs

from sora.core.language.text import fold_for_reader, list_stored_forms
from sora.core.language.text_languages import LanguageSet
from sora.core.language.word_patterns import SoughtWords, WordMatch, find_spans, list_required_texts
from sora.core.mailbox.uidset import UidSet
from sora.core.toolkit.value import value


class SearchField(Enum):
    """The part of a message that a `TextCriterion` searches."""

    FROM = "from"
    TO = "to"
    CC = "cc"
    BCC = "bcc"
    REPLY_TO = "reply-to"
    """Only for readers: the mail of a contact form has the customer's address there."""
    SUBJECT = "subject"
    BODY = "body"
    TEXT = "text"
    """The whole header and the whole body; for a reader, all the other fields."""
    FILE_NAMES = "FILES"
    """The names of attachments. They are stored like a header field, whose names never have capitals."""

    @property
    def header(self) -> str | None:
        """The lower-cased name of the header field; None for BODY and TEXT."""
        return None if self in (SearchField.BODY, SearchField.TEXT) else self.value


class SearchDateKind(Enum):
    """The date that a `DateCriterion` compares: of arrival, of the Date field (in its own zone), or of saving."""

    INTERNAL = "internal"
    SENT = "sent"
    SAVED = "saved"


class SearchRelation(Enum):
    """How the date or size of a message must compare with the given value."""

    BEFORE = "<"
    ON = "="
    SINCE = ">="
    LARGER = ">"


@value
class AllMessages:
    """ALL: every message."""


@value
class FlagCriterion:
    """SEEN, UNSEEN and so on: a system flag is set (`wanted`) or not set."""

    bit: int
    wanted: bool = True


@value
class KeywordCriterion:
    """KEYWORD and UNKEYWORD; `name` is lower-cased."""

    name: str
    wanted: bool = True


@value
class RecentCriterion:
    """RECENT (`wanted`) or OLD; NEW is RECENT and UNSEEN."""

    wanted: bool = True


@value
class UidCriterion:
    """UID <set>; the session view has already replaced `*`."""

    uids: UidSet


@value
class NumberCriterion:
    """A sequence set, which the session replaces by a `UidCriterion` before a store gets the criteria."""

    numbers: UidSet


@value
class TextCriterion:
    """A folded substring, or words, of one field; the empty string matches every message that has the field."""

    field: SearchField
    needle: str
    fuzzy: bool = False
    """Whether the words may occur anywhere in the field, in any order (RFC 6203); see `loosen_criteria`."""
    as_read: bool = False
    """Whether the field is compared as a reader sees it (`fold_for_reader`) instead of exactly."""
    match: WordMatch | None = None
    """How a reader's words, which `needle` has with spaces between them, are compared; None: as a substring."""

    @property
    def sought_words(self) -> SoughtWords | None:
        """The words that are sought; None if a substring is sought."""
        return None if self.match is None else SoughtWords(tuple(self.needle.split(" ")), self.match)

    @property
    def depends_on_language(self) -> bool:
        """Whether the result depends on the language of a message, and so on its subject and its body."""
        sought = self.sought_words
        return sought is not None and sought.depends_on_language

    def occurs_in(self, folded: str, languages: LanguageSet) -> bool:
        """Return whether the folded text of a field matches, in a message in these languages."""
        sought = self.sought_words
        return self.needle in folded if sought is None else any(find_spans(sought, folded, languages))

    def list_required_texts(self) -> list[str]:
        """Return texts that the folded text of each matching field contains."""
        sought = self.sought_words
        return [self.needle] if sought is None else list_required_texts(sought)

    @property
    def shown_fields(self) -> tuple[SearchField, ...]:
        """The fields that a reader's search looks at."""
        return SHOWN_FIELDS if self.field is SearchField.TEXT else (self.field,)


SHOWN_FIELDS = tuple(field for field in SearchField if field is not SearchField.TEXT)


def make_reader_criterion(field: SearchField, text: str) -> TextCriterion:
    """Return the criterion that a reader sees a text in a field."""
    needle = fold_for_reader(text)
    # Some texts have only invisible characters. They must not match every message.
    return TextCriterion(field, needle, as_read=True) if needle else TextCriterion(field, text.replace("\0", ""))


def make_word_criterion(field: SearchField, words: Sequence[str], match: WordMatch) -> TextCriterion:
    """Return the criterion that a field has a sequence of folded words."""
    return TextCriterion(field, " ".join(words), as_read=True, match=match)


@value
class HeaderCriterion:
    """HEADER <name> <text>: `name` is lower-cased; an empty `needle` matches if the field exists."""

    name: str
    needle: str
    fuzzy: bool = False


@value
class DateCriterion:
    """SINCE, BEFORE, ON and the SENT forms; whole calendar days."""

    kind: SearchDateKind
    relation: SearchRelation
    day: date


@value
class SizeCriterion:
    """LARGER (`SearchRelation.LARGER`) and SMALLER (`SearchRelation.BEFORE`), in octets of RFC822.SIZE."""

    relation: SearchRelation
    octets: int


@value
class ModSeqCriterion:
    """MODSEQ <n> (RFC 7162 3.1.5)."""

    modseq: int


@value
class AgeCriterion:
    """YOUNGER and OLDER (RFC 5032), in seconds since arrival; `replace_ages` turns this into an `ArrivalCriterion`."""

    seconds: int
    younger: bool


@value
class ArrivalCriterion:
    """The message arrived at `moment` or later (`later`), or at `moment` or earlier; to the second."""

    moment: datetime
    later: bool
    kind: SearchDateKind = SearchDateKind.INTERNAL
    """`SAVED`: it arrived in its mailbox then."""


class ObjectIdKind(Enum):
    """The kind of id that an `ObjectIdCriterion` compares (RFC 8474 6)."""

    EMAIL = "email"
    THREAD = "thread"


@value
class ObjectIdCriterion:
    """EMAILID and THREADID; the value None matches no message."""

    kind: ObjectIdKind
    value: int | None


@value
class SavedFilterCriterion:
    """FILTER (RFC 5466): the name of a saved search, which the session replaces by its criteria first."""

    name: str
    """Lower-cased."""
    utf8: bool = True
    """Whether the search command is in UTF-8; the session refuses saved searches in other charsets."""
    fuzzy: bool = False


@value
class AndOperator:
    """True if all of the `count` results before this step are true; true if `count` is 0."""

    count: int


@value
class OrOperator:
    """True if any of the `count` results before this step is true."""

    count: int


@value
class NotOperator:
    """The opposite of the result before this step."""


Step = (
    AllMessages
    | FlagCriterion
    | KeywordCriterion
    | RecentCriterion
    | UidCriterion
    | NumberCriterion
    | TextCriterion
    | HeaderCriterion
    | DateCriterion
    | SizeCriterion
    | ModSeqCriterion
    | AgeCriterion
    | ArrivalCriterion
    | ObjectIdCriterion
    | SavedFilterCriterion
    | AndOperator
    | OrOperator
    | NotOperator
)


@value
class SearchCriteria:
    """Search criteria: `steps` in postfix order, which leave exactly one result."""

    steps: tuple[Step, ...]

    @property
    def is_fuzzy(self) -> bool:
        """Whether any criterion is fuzzy (RFC 6203)."""
        return any(isinstance(step, TextCriterion | HeaderCriterion) and step.fuzzy for step in self.steps)


def loosen_criteria(criteria: SearchCriteria) -> SearchCriteria:
    """Replace each fuzzy criterion by one for each of its words as a reader sees them, all of which must match.

    An exact text with accents is also searched for in the form that older descriptions have.
    """
    steps: list[Step] = []
    for step in criteria.steps:
        if not isinstance(step, TextCriterion | HeaderCriterion) or is_reader_step(step):
            steps.append(step)
        elif step.fuzzy:
            words = step.needle.replace(" \u0301", "'").split() or [""]
            steps.extend(_match_as_read(step, word) for word in words)
            if len(words) > 1:
                steps.append(AndOperator(len(words)))
        else:
            forms = list_stored_forms(step.needle)
            steps.extend(attrs.evolve(step, needle=form) for form in forms)
            if len(forms) > 1:
                steps.append(OrOperator(len(forms)))
    return SearchCriteria(tuple(steps))


def is_reader_step(step: Step) -> TypeGuard[TextCriterion]:
    """Return whether a step compares a text as a reader sees it."""
    return isinstance(step, TextCriterion) and step.as_read


def _match_as_read(step: TextCriterion | HeaderCriterion, text: str) -> Step:
    if isinstance(step, TextCriterion):
        return make_reader_criterion(step.field, text)
    field = next((field for field in SearchField if field.header == step.name), None)
    return HeaderCriterion(step.name, text) if field is None else make_reader_criterion(field, text)


def make_step_fuzzy(step: Step) -> Step:
    """Return a step with FUZZY applied; only searches for text change (RFC 6203 5)."""
    return (
        attrs.evolve(step, fuzzy=True)
        if isinstance(step, TextCriterion | HeaderCriterion | SavedFilterCriterion)
        else step
    )


def make_exact(criteria: SearchCriteria) -> SearchCriteria:
    """Return the criteria with each fuzzy text as a phrase."""
    return SearchCriteria(
        tuple(
            _match_as_read(step, step.needle)
            if isinstance(step, TextCriterion | HeaderCriterion) and step.fuzzy
            else step
            for step in criteria.steps
        )
    )


_EARLIEST = datetime(1, 1, 2, tzinfo=UTC)


def replace_ages(criteria: SearchCriteria, now: datetime) -> SearchCriteria:
    """Replace each age by a moment of arrival, counted back from `now`."""
    steps: list[Step] = []
    for step in criteria.steps:
        if isinstance(step, AgeCriterion):
            whole_second = now.replace(microsecond=0)
            since = int((whole_second - _EARLIEST).total_seconds())
            moment = whole_second - timedelta(seconds=step.seconds) if step.seconds < since else _EARLIEST
            steps.append(ArrivalCriterion(moment, later=step.younger))
        else:
            steps.append(step)
    return SearchCriteria(tuple(steps))


def combine_criteria(first: SearchCriteria, second: SearchCriteria) -> SearchCriteria:
    """Return criteria that match the messages that match both."""
    return SearchCriteria((*first.steps, *second.steps, AndOperator(2)))
