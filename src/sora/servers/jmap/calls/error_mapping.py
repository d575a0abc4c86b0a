"""The one table from errors of sora to the errors of JMAP."""

import re
from collections.abc import Mapping
from typing import Final

from sora.core import errors
from sora.mail.emails.mailbox_editor import MailboxNotEmpty
from sora.mail.filtering.compiled_scripts import ScriptNameInvalid
from sora.protocols.jmap.errors import MethodError, SetError, invalid_properties
from sora.rest.problem import RequestProblem
from sora.servers.jmap.calls.budget import BudgetUsedUp
from sora.sieve.parse import ScriptInvalid

_METHOD_ERRORS: Final[tuple[tuple[type[errors.SoraError], str], ...]] = (
    (errors.CommitUnknown, "serverPartialFail"),
    (errors.NotPermitted, "forbidden"),
    (errors.AuthenticationFailed, "forbidden"),
    (errors.OverQuota, "overQuota"),
    (errors.LimitReached, "requestTooLarge"),
)
"""The error types of methods by our errors. Temporary errors are `serverUnavailable`."""
_SET_ERRORS: Final[tuple[tuple[type[errors.SoraError], str, tuple[str, ...]], ...]] = (
    (errors.NoSuchMailbox, "invalidProperties", ("mailboxIds",)),
    (errors.NoSuchMessage, "notFound", ()),
    (errors.MailboxExists, "invalidProperties", ("name",)),
    (errors.MailboxNameInvalid, "invalidProperties", ("name",)),
    (errors.SpecialUseTaken, "invalidProperties", ("role",)),
    (errors.MailboxHasChildren, "mailboxHasChild", ()),
    (MailboxNotEmpty, "mailboxHasEmail", ()),
    (errors.MessageTooLarge, "tooLarge", ()),
    (errors.OverQuota, "overQuota", ()),
    (errors.NotPermitted, "forbidden", ()),
    (errors.Impossible, "forbidden", ()),
    (errors.ScriptActive, "sieveIsActive", ()),
    (errors.ScriptExists, "alreadyExists", ()),
    (errors.CredentialExists, "alreadyExists", ()),
    (errors.NoSuchCredential, "notFound", ()),
    (ScriptInvalid, "invalidSieve", ()),
    (ScriptNameInvalid, "invalidProperties", ("name",)),
    (BudgetUsedUp, "rateLimit", ()),
    (errors.LimitReached, "overQuota", ()),
    (errors.UidsExhausted, "overQuota", ()),
)
"""The error types for one object of a /set, with the wrong properties."""


def make_method_error(error: errors.SoraError) -> MethodError:
    """Return JMAP's error for a method call that failed with an error of sora."""
    for kind, type in _METHOD_ERRORS:
        if isinstance(error, kind):
            return MethodError(type, str(error))
    return MethodError("serverUnavailable" if error.temporary else "serverFail", str(error))


def make_set_error(error: errors.SoraError) -> SetError:
    """Return JMAP's error for one object. Raises temporary errors again, because they fail the whole call."""
    for kind, type, properties in _SET_ERRORS:
        if isinstance(error, kind):
            return SetError(type, str(error), **({"properties": list(properties)} if properties else {}))
    raise error


def translate_problem(problem: RequestProblem, names: Mapping[str, str]) -> tuple[str, list[str]]:
    """Return why a shared use case refuses a request, and the wrong values; `names` has JMAP's names for its fields."""
    description = re.sub(r"\w+", lambda word: names.get(word[0], word[0]), problem.detail)
    return description, [names.get(invalid.field, invalid.field) for invalid in problem.invalid_values]


def make_refused_set_error(problem: RequestProblem, names: Mapping[str, str]) -> SetError:
    """Return the error for an object that a shared use case refuses; `names` has JMAP's names for its fields."""
    description, wrong = translate_problem(problem, names)
    return invalid_properties(description, *wrong) if wrong else SetError("forbidden", description)
