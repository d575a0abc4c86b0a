"""EmailSubmission (RFC 8621 7): messages that users send, and their outcome."""

# ruff: noqa: RUF009  the calls declare attrs fields

import json
import re
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from sora.mail.emails.account_view import AccountView
from sora.protocols.jmap.arguments import argument, read_ids, read_moment, read_patches, read_string, write_moment
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.protocols.jmap.requests import MethodCall
from sora.servers.jmap.calls.context import SUBMISSION, JmapContext
from sora.servers.jmap.calls.objects import SetObjects, SortKey
from sora.servers.jmap.email.email_set import run_email_set
from sora.servers.jmap.object_queries import QueriedObjectType
from sora.servers.jmap.object_types import JsonObject, ObjectSetter, ObjectType
from sora.servers.jmap.submission.sending import send_email
from sora.storage.interfaces.submissions import SUBMISSION_TYPE, RecipientOutcome, StoredSubmission, SubmissionStatus

_REPLY: Final = re.compile(r"[2-5]\d\d ", re.ASCII)
_STATUS: Final = re.compile(r"[245]\.\d{1,3}\.\d{1,3} ", re.ASCII)
_DELIVERED: Final = {
    RecipientOutcome.QUEUED: ("queued", "250", "the message waits"),
    RecipientOutcome.SENT: ("unknown", "250", "the message was handed over"),
    RecipientOutcome.FAILED: ("no", "550", "the message was given up"),
}
"""The value of `delivered`, and the code and text of a reply if the relay has not given one."""
_CANCELED: Final = (RecipientOutcome.FAILED, "the message was canceled")
_LISTS: Final = {"identityIds": "identityId", "emailIds": "emailId", "threadIds": "threadId"}
_SORT_PROPERTIES: Final = {"emailId": "emailId", "threadId": "threadId", "sentAt": "sendAt", "sendAt": "sendAt"}


def _make_sort_key(property: str) -> SortKey:
    # Longer numbers are greater.
    return lambda shown: (len(shown[property]), shown[property])


@attrs.frozen
class SetSubmissions(SetObjects):
    """The arguments of EmailSubmission/set."""

    on_success_update_email: dict[str, dict[str, Any]] = argument(read_patches, attrs.Factory(dict))
    on_success_destroy_email: tuple[str, ...] = argument(read_ids, ())


class Submissions(QueriedObjectType):
    """The type EmailSubmission."""

    name = SUBMISSION_TYPE
    capability = SUBMISSION
    properties = (
        *("id", "identityId", "emailId", "threadId", "envelope", "sendAt", "undoStatus", "deliveryStatus"),
        *("dsnBlobIds", "mdnBlobIds"),
    )
    settable = frozenset(("identityId", "emailId", "envelope"))
    changeable = frozenset(("undoStatus",))
    set_arguments = SetSubmissions

    sort_keys = {name: _make_sort_key(property) for name, property in _SORT_PROPERTIES.items()}

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return submissions."""
        numbers = None if ids is None else [number for id in ids if (number := parse_id(ObjectKind.SUBMISSION, id))]
        if numbers is not None and not numbers:
            return {}
        submissions = await context.services.submissions.list_submissions(context.account, numbers)
        return {
            (submission_object := show_submission(submission))["id"]: submission_object for submission in submissions
        }

    async def update_object(self, context: JmapContext, before: JsonObject, target: JsonObject) -> JsonObject:
        """Cancel a message that was not sent yet. Raises `SetError`."""
        if target["undoStatus"] != SubmissionStatus.CANCELED.value:
            raise invalid_properties('undoStatus can only be set to "canceled"', "undoStatus")
        number = parse_id(ObjectKind.SUBMISSION, before["id"]) or 0
        if not await context.services.submissions.cancel(context.account, number):
            raise SetError("cannotUnsend", "the message was sent already")
        return {**before, "undoStatus": SubmissionStatus.CANCELED.value}

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """Delete a submission. Its message is sent nevertheless."""
        number = parse_id(ObjectKind.SUBMISSION, before["id"]) or 0
        await context.services.submissions.remove(context.account, number)

    async def set_objects(self, context: JmapContext, command: Any) -> list[MethodCall]:
        """Answer EmailSubmission/set."""
        return await SubmissionSetter(self, context, command).run_with_emails()

    def read_condition(self, name: str, value: Any) -> Callable[[JsonObject], bool]:
        """Return a function that tells whether a submission meets a filter's condition.

        Raises `KeyError`, `ValueError`.
        """
        return _read_condition(name, value)


class SubmissionSetter(ObjectSetter):
    """Carries out one EmailSubmission/set, and the changes of Emails that depend on its success."""

    command: SetSubmissions

    def __init__(self, objects: ObjectType, context: JmapContext, command: SetSubmissions) -> None:
        super().__init__(objects, context, command)
        self._emails: dict[str, str] = {}
        """The Emails of new submissions, by the submissions' ids."""
        self._view: AccountView | None = None
        """The account before anything was sent."""

    async def run_with_emails(self) -> list[MethodCall]:
        """Return the response, and that of the Email/set that follows from it."""
        responses = [MethodCall(f"{SUBMISSION_TYPE}/set", await self.run(), "")]
        updates, removed = self._list_email_changes()
        if updates or removed:
            # The Emails were changed when the messages were queued; this call only reports it.
            view = await self.context.get_view()
            destroyed_ids = [id for id in removed if not view.find_email(parse_id(ObjectKind.EMAIL, id) or 0)]
            command = SetObjects(account_id=self.command.account_id, update=updates, destroy=tuple(removed))
            before = self._view or await self.context.get_view_containing(ObjectKind.EMAIL, [*updates, *removed])
            filed = await run_email_set(self.context, command, before, destroyed=destroyed_ids)
            responses.append(MethodCall("Email/set", filed, ""))
        return responses

    async def create(self, creation_id: str, value: JsonObject) -> JsonObject:
        """Send a message. Raises `SetError`."""
        self._view = self._view or await self.context.get_view()
        reference = f"#{creation_id}"
        patch = self.command.on_success_update_email.get(reference)
        is_removed = reference in self.command.on_success_destroy_email
        submission = show_submission(await send_email(self.context, value, patch, is_removed=is_removed))
        self._emails[submission["id"]] = submission["emailId"]
        return submission

    def _list_email_changes(self) -> tuple[dict[str, JsonObject], list[str]]:
        """Return patches by Email, and the Emails to remove, for the submissions that succeeded."""
        emails = self._emails | {
            id: self.stored_objects[id]["emailId"]
            for id in self.context.resolve_ids([*self.result.updated, *self.result.destroyed])
        }
        command, resolve = self.command, self.context.resolve_ids
        updates = zip(
            resolve(list(command.on_success_update_email)), command.on_success_update_email.values(), strict=True
        )
        removed = [emails[id] for id in resolve(command.on_success_destroy_email) if id in emails]
        return {emails[id]: patch for id, patch in updates if id in emails}, list(dict.fromkeys(removed))


def show_submission(submission: StoredSubmission) -> JsonObject:
    """Return a submission as clients see it."""
    return {
        "id": write_id(ObjectKind.SUBMISSION, submission.id),
        "identityId": submission.identity,
        "emailId": write_id(ObjectKind.EMAIL, submission.email),
        "threadId": write_id(ObjectKind.THREAD, submission.thread),
        "envelope": json.loads(submission.envelope),
        "sendAt": write_moment(submission.send_at),
        "undoStatus": submission.status.value,
        "deliveryStatus": {
            address: _show_status(*(_CANCELED if submission.status is SubmissionStatus.CANCELED else result))
            for address, result in submission.recipients.items()
        },
        "dsnBlobIds": [],
        "mdnBlobIds": [],
    }


def _show_status(outcome: RecipientOutcome, reply: str | None) -> JsonObject:
    delivered, code, text = _DELIVERED[outcome]
    if outcome is RecipientOutcome.QUEUED and reply:
        code = "451"
    smtp_reply = reply or text
    if not _REPLY.match(smtp_reply):
        smtp_reply = f"{code} {smtp_reply}" if _STATUS.match(smtp_reply) else f"{code} {code[0]}.0.0 {smtp_reply}"
    return {"smtpReply": smtp_reply, "delivered": delivered, "displayed": "unknown"}


def _read_condition(name: str, value: Any) -> Callable[[JsonObject], bool]:
    """Return a function that tells whether a submission has a filter's property. Raises `KeyError`, `ValueError`."""
    if name in _LISTS:
        ids = frozenset(read_ids(value))
        return lambda shown: shown[_LISTS[name]] in ids
    if name == "undoStatus":
        status = read_string(value)
        return lambda shown: bool(shown["undoStatus"] == status)
    if name in ("before", "after"):
        # Dates of the same form have the same order as their texts.
        moment = write_moment(read_moment(value))
        return lambda shown: bool((shown["sendAt"] < moment) is (name == "before"))
    raise KeyError(name)
