"""Makes an organisation smaller, for as long as one of its letters breaks the same law."""

import contextlib
import copy
from collections.abc import Callable, Iterator
from functools import partial

import attrs

from tests.support.blocking_clients import BrokenPromise
from tests.system.routes.organisation import RETURNING, Account, Organisation, find_owner, parse_name


def _remove_account(name: str, organisation: Organisation) -> None:
    def is_other(word: str) -> bool:
        return parse_name(find_owner(word.removeprefix(RETURNING))) != name

    del organisation.accounts[name]
    lists = [organisation.group, organisation.letters[0].recipients]
    for account in organisation.accounts.values():
        lists += [account.targets, account.team_members, account.writes_into]
        account.rules = [rule for rule in account.rules if is_other(rule.argument)]
    for words in lists:
        words[:] = filter(is_other, words)
    organisation.catch_all *= organisation.catch_all != name


def _list_parts(organisation: Organisation) -> dict[str, object]:
    return {"": organisation, "the letter": organisation.letters[0], **organisation.accounts}


def _simplify_field(part_name: str, field: attrs.Attribute, item: object, organisation: Organisation) -> None:
    """Take an item out of a list, or give a field its default. Raises `KeyError` or `ValueError` if it is gone."""
    part = _list_parts(organisation)[part_name]
    if item is None:
        setattr(part, field.name, field.default)
    else:
        getattr(part, field.name).remove(item)


def _list_simplifications(organisation: Organisation) -> Iterator[Callable[[Organisation], None]]:
    yield from (partial(_remove_account, name) for name in organisation.accounts)
    for name, part in _list_parts(organisation).items():
        for field in attrs.fields(type(part)):
            value = getattr(part, field.name)
            if field.name not in ("accounts", "letters", "is_guest") and field is not attrs.fields(Account).kind:
                items = value if isinstance(value, list) else [None] * (value != field.default)
                yield from (partial(_simplify_field, name, field, item) for item in items)


def _is_possible(organisation: Organisation) -> bool:
    accounts = organisation.accounts.values()
    is_as_leaver = any(one.state != "left" and (one.refuses_mail or one.has_parting_reply) for one in accounts)
    has_empty_list = any(one.kind == "list" and not one.targets for one in accounts)
    return bool(organisation.letters[0].recipients) and not (is_as_leaver or has_empty_list)


def shrink_organisation(organisation: Organisation, letter: int, fails: Callable[[Organisation], bool]) -> Organisation:
    """Return a smaller organisation with only one of the letters, for which `fails` is still true."""
    smallest = attrs.evolve(organisation, letters=[organisation.letters[letter]])
    for simplify in list(_list_simplifications(smallest)):
        smaller = copy.deepcopy(smallest)
        # The part may be gone already, or the server may refuse to build what remains.
        with contextlib.suppress(KeyError, ValueError, BrokenPromise):
            simplify(smaller)
            if smaller != smallest and _is_possible(smaller) and fails(smaller):
                smallest = smaller
    return smallest
