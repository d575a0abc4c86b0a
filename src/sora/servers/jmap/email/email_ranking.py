"""Scores the Emails of a search for the sort by `relevance`.

A score depends only on the Email and the filter, so new mail changes no other Email's place.
"""

from collections import Counter
from typing import Final

from sora.core.language.word_patterns import WordMatch, is_short_word
from sora.core.search.criteria import SearchCriteria, SearchField, TextCriterion, make_word_criterion
from sora.protocols.jmap.email_filters import list_wanted_texts
from sora.protocols.jmap.filters import FilterProgram
from sora.servers.jmap.calls.context import JmapContext
from sora.servers.jmap.email.email_matching import EmailFilterEvaluator

_RANKED_FIELDS: Final = (SearchField.TEXT, SearchField.SUBJECT, SearchField.BODY, SearchField.FILE_NAMES)
_RANKED_TERMS_MAX: Final = 6
_TERM_POINTS: Final = {SearchField.SUBJECT: 6, SearchField.FROM: 6}
"""The points of each term that matches in a field."""
_SUBJECT_WORD_POINTS: Final = 1
"""Further points of each term that the subject has exactly as it was typed."""
_PHRASE_POINTS: Final = {SearchField.SUBJECT: 2, SearchField.TEXT: 1}
"""The points if a field has all terms exactly as they were typed, and in their order."""


async def score_emails(context: JmapContext, evaluation: EmailFilterEvaluator, emails: set[int]) -> Counter[int]:
    """Return the scores of some Emails that match the evaluator's filter."""
    scores = Counter[int]()
    for step, points in _list_signs(evaluation.program).items() if len(emails) > 1 else ():
        matching = await evaluation.find_text(SearchCriteria((step,)), emails)
        async for batch in context.budget.iterate_batches(matching):
            scores.update(dict.fromkeys(batch, points))
    return scores


def _choose_match(words: list[str]) -> WordMatch:
    """Return how a term must match to get points. A sender named Carl is no good match for `car`."""
    return WordMatch.FORMS if len(words) == 1 and is_short_word(words[0]) else WordMatch.LOOSE


def _list_signs(program: FilterProgram) -> Counter[TextCriterion]:
    """Return the criteria that show a good match, each with its points."""
    terms = [
        (words, WordMatch.EXACT if term.is_quoted else _choose_match(words))
        for text in list_wanted_texts(program)
        for term in text.terms
        if text.field in _RANKED_FIELDS and (words := term.words)
    ][:_RANKED_TERMS_MAX]
    signs = Counter[TextCriterion]()
    for words, match in terms:
        signs.update({make_word_criterion(field, words, match): points for field, points in _TERM_POINTS.items()})
        signs[make_word_criterion(SearchField.SUBJECT, words, WordMatch.EXACT)] += _SUBJECT_WORD_POINTS
    if phrase := [word for words, _ in terms for word in words]:
        for field, points in _PHRASE_POINTS.items():
            signs[make_word_criterion(field, phrase, WordMatch.EXACT)] += points
    return signs
