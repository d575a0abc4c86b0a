"""SearchSuggestion/get, an extension: offers similar words for those words of a filter that find nothing.

The filter is evaluated again with those words as `WordMatch.SIMILAR`, and the words are taken from messages that it
finds. So a suggestion comes only from mail that Email/query would show to the same user.
"""

# ruff: noqa: RUF009  the calls declare attrs fields

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from heapq import nlargest
from typing import Any, Final

import attrs

from sora.core.ids import MailboxId
from sora.core.language.text import fold_for_reader, normalize_text
from sora.core.language.word_patterns import SoughtWords, WordMatch, make_patterns
from sora.core.search.criteria import SearchCriteria, Step, TextCriterion, make_word_criterion
from sora.mail.emails.account_view import AccountView
from sora.protocols.jmap.arguments import argument, read_id
from sora.protocols.jmap.email_filters import ContainsText, list_wanted_texts, parse_email_filter
from sora.protocols.jmap.filters import FilterProgram
from sora.protocols.jmap.search_terms import make_term_criteria
from sora.servers.jmap.calls.context import SEARCH, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import read_as_given
from sora.servers.jmap.email.email_matching import EmailFilterEvaluator
from sora.storage.text_matching import read_shown_text
from sora.storage.text_packs import TextTable

_WRITTEN_WORD: Final = re.compile(r"(?>[^\W_]++[\u0300-\u036f]*+)++")
_LETTERS_MIN: Final = 4
"""A shorter word is similar to too many others."""
_MISTYPED_MAX: Final = 3
_SAMPLES: Final = 24
"""The newest Emails with similar words, of which the most frequent words are offered."""


@attrs.frozen
class GetSearchSuggestion:
    """The arguments of SearchSuggestion/get."""

    account_id: str = argument(read_id)
    filter: Any = argument(read_as_given, None)


async def get_search_suggestion(context: JmapContext, command: GetSearchSuggestion) -> dict[str, Any]:
    """Answer SearchSuggestion/get."""
    program = parse_email_filter(command.filter, context.services.limits.max_terms_in_filter)
    view = await context.get_view()
    mistyped = await _find_mistyped_words(context, view, program)
    replacements: dict[str, str] = {}
    if mistyped:
        emails = await EmailFilterEvaluator(context, view, _allow_mistakes(program, mistyped)).run()
        similar = await _choose_words(context, view, emails, list(map(_make_similar_step, mistyped)))
        replacements = dict(zip(mistyped.values(), similar, strict=False))
    return {"accountId": context.account_id, "replacements": replacements}


async def _find_mistyped_words(
    context: JmapContext, view: AccountView, program: FilterProgram
) -> dict[TextCriterion, str]:
    """Return the criteria of single words that no Email matches, each with its typed word; none if too many."""
    mistyped: dict[TextCriterion, str] = {}
    for text in list_wanted_texts(program):
        for term in text.terms:
            typed, words = _WRITTEN_WORD.findall(term.text), term.words
            if len(typed) == 1 and words == [fold_for_reader(typed[0])] and _can_be_mistyped(words[0]):
                step = make_word_criterion(text.field, words, WordMatch.EXACT if term.is_quoted else WordMatch.LOOSE)
                alone = ContainsText(make_term_criteria(text.field, [term], is_excluded=False))
                if not await EmailFilterEvaluator(context, view, (alone,)).run():
                    mistyped[step] = typed[0]
                if len(mistyped) > _MISTYPED_MAX:
                    return {}
    return mistyped


def _can_be_mistyped(word: str) -> bool:
    return len(word) >= _LETTERS_MIN and word.isalpha()


def _make_similar_step(step: TextCriterion) -> TextCriterion:
    return make_word_criterion(step.field, [step.needle], WordMatch.SIMILAR)


def _allow_mistakes(program: FilterProgram, mistyped: Mapping[TextCriterion, str]) -> FilterProgram:
    """Return a filter that looks for similar words instead of the mistyped ones."""
    similar: dict[Step, Step] = {step: _make_similar_step(step) for step in mistyped}
    return tuple(
        attrs.evolve(one, criteria=SearchCriteria(tuple(similar.get(step, step) for step in one.criteria.steps)))
        if isinstance(one, ContainsText) and not one.is_excluded
        else one
        for one in program
    )


async def _choose_words(
    context: JmapContext, view: AccountView, emails: set[int], steps: Sequence[TextCriterion]
) -> tuple[str, ...]:
    """Return a word for each criterion, as most of the sampled Emails have them; none if no Email has all."""
    by_mailbox: defaultdict[MailboxId, list[int]] = defaultdict(list)
    for email in nlargest(_SAMPLES, emails):
        for copy in view.find_email(email)[:1]:
            by_mailbox[copy.mailbox.row.id].append(copy.uid)
    votes = Counter[tuple[str, ...]]()
    if (texts := context.services.texts) is not None:
        for mailbox, uids in by_mailbox.items():
            found = await texts.map_texts(mailbox, sorted(uids), partial(_find_similar_words, steps))
            votes.update(filter(all, found.values()))
    return max(sorted(votes), key=votes.__getitem__, default=())


def _find_similar_words(steps: Sequence[TextCriterion], table: TextTable, row: int) -> tuple[str, ...]:
    """Return for each criterion the most frequent matching word of a message, with its accents; else ""."""
    chosen = []
    for step in steps:
        (pattern,) = make_patterns(SoughtWords((step.needle,), WordMatch.SIMILAR))
        text = "\n".join([read_shown_text(table, row, field) for field in step.shown_fields])
        counts = Counter(word[0] for word in _WRITTEN_WORD.finditer(text))
        matching = [word for word in counts if pattern.accepts(fold_for_reader(word))]
        chosen.append(normalize_text("NFC", max(matching, key=counts.__getitem__, default="")))
    return tuple(chosen)


METHODS: Final = (
    JmapMethod(
        name="SearchSuggestion/get", capability=SEARCH, command=GetSearchSuggestion, handler=get_search_suggestion
    ),
)
