"""Email/copy: copies and moves Emails between accounts (RFC 8621 4.7)."""

# ruff: noqa: RUF009  the calls declare attrs fields

from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from sora.core.errors import SoraError
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import FlagChangeMode
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_editor import RetryReason
from sora.mail.emails.email_plan import EmailChange, FlagEdit
from sora.mail.emails.mailbox_view import EmailCopy
from sora.protocols.jmap.arguments import argument, read_boolean, read_id, read_objects, read_string
from sora.protocols.jmap.errors import MethodError, SetError, invalid_arguments, invalid_properties
from sora.protocols.jmap.keywords import split_keywords
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.protocols.jmap.requests import MethodCall
from sora.servers.jmap.calls.blobs import read_copy
from sora.servers.jmap.calls.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.calls.error_mapping import make_method_error, make_set_error
from sora.servers.jmap.calls.objects import (
    SetObjects,
    SetResult,
    check_create,
    check_state,
    find_old_state,
    write_state,
)
from sora.servers.jmap.calls.state_guard import guard_state
from sora.servers.jmap.email.email_retries import retry_with_newer_views
from sora.servers.jmap.email.email_set import set_emails
from sora.servers.jmap.email.email_storing import (
    EmailStorer,
    StoringTarget,
    make_not_found,
    read_destination,
    show_keywords,
)

_SETTABLE: Final = frozenset(("id", "mailboxIds", "keywords", "receivedAt"))


@attrs.frozen
class CopyEmails:
    """The arguments of Email/copy."""

    from_account_id: str = argument(read_id)
    if_from_in_state: str | None = argument(read_string, None)
    account_id: str = argument(read_id)
    if_in_state: str | None = argument(read_string, None)
    create: dict[str, dict[str, Any]] = argument(read_objects)
    on_success_destroy_original: bool = argument(read_boolean, False)
    destroy_from_if_in_state: str | None = argument(read_string, None)


@attrs.frozen
class _CopyRequest:
    """An Email to copy."""

    original: EmailCopy
    email: int
    destination: StoringTarget


class _EmailCopier:
    """Carries out one Email/copy."""

    def __init__(self, source: JmapContext, target: JmapContext, command: CopyEmails) -> None:
        self._source = source
        self._target = target
        self._command = command
        self._result = SetResult(target.progress)

    async def run(self) -> tuple[dict[str, Any], list[str]]:
        """Return the response, and the ids of the originals of all copies."""
        source, target, command = self._source, self._target, self._command
        originals = await (source.get_view() if command.if_from_in_state is None else source.reload_view_once())
        before = await target.get_view()
        check_state(originals, command.if_from_in_state)
        check_state(before, command.if_in_state)
        copies: dict[str, _CopyRequest] = {}
        storer = EmailStorer(target, before)

        async def attempt_copy(creation_ids: Sequence[str]) -> dict[str, RetryReason]:
            source_view, target_view = await source.get_view(), await target.get_view()
            requests = await self._read_requests(source_view, target_view, creation_ids)
            copies.update(requests)
            return await self._copy_messages(source_view, target_view, requests, storer)

        given_up = await retry_with_newer_views(attempt_copy, list(command.create), source, target)
        self._result.not_created |= given_up
        self._result.created = await storer.show_created()
        await self._change_keywords(await target.get_view(), copies)
        after = await target.get_view()
        copied = {done["id"] for done in self._result.created.values()}
        old_state = await find_old_state(target, before, after, copied)
        answer = self._result.to_json(target, old_state, write_state(after))
        response_members = {
            name: answer[name] for name in ("accountId", "oldState", "newState", "created", "notCreated")
        }
        originals_of = [write_id(ObjectKind.EMAIL, copies[done].email) for done in self._result.created]
        return {"fromAccountId": source.account_id, **response_members}, list(dict.fromkeys(originals_of))

    async def _read_requests(
        self, originals: AccountView, view: AccountView, creation_ids: Sequence[str]
    ) -> dict[str, _CopyRequest]:
        """Return the valid requests by creation id, and record the errors of the others."""
        requests: dict[str, _CopyRequest] = {}
        async for creation_id in self._target.budget.iterate(creation_ids):
            try:
                requests[creation_id] = self._read_request(originals, view, self._command.create[creation_id])
            except SetError as error:
                self._result.not_created[creation_id] = error
        return requests

    def _read_request(self, originals: AccountView, view: AccountView, value: Mapping[str, Any]) -> _CopyRequest:
        """Return the Email to copy and its destination. Raises `SetError`."""
        unknown = sorted(value.keys() - _SETTABLE)
        if unknown:
            raise invalid_properties(f"{unknown[0][:100]} cannot be set", *unknown[:20])
        number = parse_id(ObjectKind.EMAIL, self._target.resolve_id(str(value.get("id"))))
        copies = [] if number is None else originals.find_email(number)
        if number is None or not copies:
            raise make_not_found()
        if view.find_email(number):
            id = write_id(ObjectKind.EMAIL, number)
            raise SetError("alreadyExists", "the account has this Email already", existingId=id)
        destination = read_destination(self._target, view, value)
        if value.get("keywords") is None:
            destination = attrs.evolve(destination, keywords=frozenset(show_keywords(copies)))
        return _CopyRequest(copies[0], number, destination)

    async def _copy_messages(
        self, originals: AccountView, view: AccountView, copies: Mapping[str, _CopyRequest], storer: EmailStorer
    ) -> dict[str, RetryReason]:
        """Copy the messages: those with the same destination together, and those with a new date one by one.

        Return the creation ids that need newer views.
        """
        targets: dict[int, frozenset[MailboxId]] = {}
        together: dict[str, int] = {}
        to_retry = {}
        for creation_id, copy in copies.items():
            arrived, received_at = (
                copy.original.mailbox.columns.arrived[copy.original.position],
                copy.destination.received_at,
            )
            if received_at is None or int(received_at.timestamp()) == arrived:
                if copy.email in targets:
                    self._result.not_created[creation_id] = invalid_properties("the call copies this Email twice", "id")
                else:
                    targets[copy.email], together[creation_id] = frozenset(copy.destination.mailboxes), copy.email
                continue
            try:
                raw = await read_copy(self._source, copy.original)
                if raw is None:
                    to_retry[creation_id] = RetryReason.VIEW_OUTDATED
                else:
                    await storer.store(creation_id, raw, copy.destination)
            except SetError as error:
                self._result.not_created[creation_id] = error
            except SoraError as error:
                self._result.not_created[creation_id] = make_set_error(error)
        outcome = await self._target.email_editor.copy_emails(originals, view, targets)
        if outcome.done:
            self._target.progress.record_change()
        for creation_id, email in together.items():
            if email in outcome.done:
                storer.remember(creation_id, *outcome.new_copies[email])
            elif email in outcome.failed:
                self._result.not_created[creation_id] = make_set_error(outcome.failed[email])
            else:
                to_retry[creation_id] = outcome.to_retry[email]
        return to_retry

    async def _change_keywords(self, view: AccountView, copies: Mapping[str, _CopyRequest]) -> None:
        """Give the copies the keywords that the client has set, or those of the whole original Email.

        The response names the keywords if the rights or a limit permit only others.
        """
        changes, target_keywords = {}, {}
        for creation_id, created_email in self._result.created.items():
            destination, email = (
                copies[creation_id].destination,
                parse_id(ObjectKind.EMAIL, created_email["id"]) or 0,
            )
            target_keywords[creation_id] = email, destination.keywords
            edit = FlagEdit(FlagChangeMode.REPLACE, *split_keywords(destination.limit_keywords(view)))
            changes[created_email["id"]] = EmailChange(email, (edit,))

        async def attempt_change(ids: Sequence[str]) -> dict[str, RetryReason]:
            present_view = await self._target.get_view()
            outcome = await self._target.email_editor.change_emails(present_view, [changes[id] for id in ids])
            # A copy that another client has moved meanwhile keeps the keywords that it has.
            return {
                write_id(ObjectKind.EMAIL, email): reason
                for email, reason in outcome.to_retry.items()
                if reason is RetryReason.ROLLED_BACK
            }

        await retry_with_newer_views(attempt_change, list(changes), self._target)
        self._target.forget_view()
        after = await self._target.get_view()
        for creation_id, (email, keywords) in target_keywords.items():
            messages = after.find_email(email)
            present = (
                show_keywords(messages).keys() if messages else copies[creation_id].destination.limit_keywords(view)
            )
            if set(present) != keywords:
                self._result.created[creation_id]["keywords"] = dict.fromkeys(sorted(present), True)


async def copy_emails(context: JmapContext, command: CopyEmails) -> list[MethodCall]:
    """Answer Email/copy, and the Email/set that destroys the originals if the client asks for that."""
    if command.from_account_id == command.account_id:
        raise invalid_arguments(
            "fromAccountId must differ from accountId: within an account, change mailboxIds with Email/set",
            ["fromAccountId"],
        )
    check_create(context, command.create)
    source = await context.enter_source_account(command.from_account_id)
    context.check_writable()
    answer, originals = await _EmailCopier(source, context, command).run()
    answers = [MethodCall("Email/copy", answer, "")]
    if command.on_success_destroy_original and originals:
        removal = SetObjects(
            account_id=command.from_account_id,
            if_in_state=command.destroy_from_if_in_state,
            destroy=tuple(originals),
        )
        try:
            async with guard_state(source, "Email", removal.if_in_state):
                answers.append(MethodCall("Email/set", await set_emails(source, removal), ""))
        except MethodError as error:
            answers.append(MethodCall("error", error.to_json(), ""))
        except SoraError as error:
            answers.append(MethodCall("error", make_method_error(error).to_json(), ""))
    return answers


METHODS: Final = (JmapMethod(name="Email/copy", capability=MAIL, command=CopyEmails, handler=copy_emails),)
