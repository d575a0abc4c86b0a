"""Records the commands of `sora-admin` in the audit log: who ran which, with which values, and how it ended.

A record is written before its command changes anything, and gets its outcome afterwards. `audit_rules` has the
declarations that decide what it contains. `administration/runner.py` adds the operations that the command calls.
"""

import os
import pwd
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from enum import Enum
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import attrs
import click
from click.core import ParameterSource

from sora.admin.audit_rules import (
    PRIVATE_TEXT,
    UnrecordedOption,
    is_recorded_command,
    is_undeclared_text,
    list_account_parameters,
)
from sora.admin.terminal import print_note
from sora.core.errors import SoraError, Temporary

if TYPE_CHECKING:
    from twisted.internet.interfaces import IReactorTime

    from sora.core.processes.process_requests import CallingCommand
    from sora.storage.interfaces.mail_store import MailStore

OUTCOME_TIMEOUT: Final = 10.0
"""Seconds for which a command that has ended waits for the database to record that."""
_RECORD_KEY: Final = "sora.admin.record"
_FALSE_PARAMETER: Final = re.compile(r"( \w+)=")


@attrs.define
class CommandRecord:
    """The facts about the current command besides its parameters."""

    write_outcome: Callable[[int], Awaitable[None]] | None = None
    """Completes the record; None unless one waits for its outcome."""
    event_id: int | None = None
    has_password: bool = False
    """Whether a new password was read, in whichever way."""
    has_changed: bool = False
    """Whether an operation has changed something."""
    refusal: SoraError | None = None
    """The last error of an operation that should have changed something. The command may have gone on."""
    has_problems: bool = False
    """A command sets this if it runs to its end, but leaves some of its work undone."""

    def find_status(self, error: BaseException | None) -> int:
        """Return the outcome of a command that has ended, perhaps with an exception."""
        error = error or self.refusal
        if error is None and not self.has_problems:
            return HTTPStatus.OK
        from sora.rest.problem import find_error_status
        from sora.storage.interfaces.audit_trail import PARTLY_DONE

        if error is None or self.has_changed:
            return PARTLY_DONE
        if isinstance(error, SystemExit | click.ClickException | click.Abort):
            return HTTPStatus.UNPROCESSABLE_ENTITY
        status = find_error_status(error)
        # An error of the command's own work, such as a backup, may come after a part of that work.
        is_own_error = status is HTTPStatus.UNPROCESSABLE_ENTITY and error is not self.refusal
        return HTTPStatus.INTERNAL_SERVER_ERROR if is_own_error else status


def get_command_record() -> CommandRecord:
    """Return the record of the current command."""
    context = click.get_current_context(silent=True)
    return CommandRecord() if context is None else context.meta.setdefault(_RECORD_KEY, CommandRecord())


def find_caller() -> str:
    """Return the user of this process and, with `sudo`, the user who called it in brackets."""
    try:
        name = pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        name = f"uid {os.getuid()}"
    behind = os.environ.get("SUDO_USER", "")
    return f"{name} ({behind})" if behind and behind != name else name


def describe_command() -> dict[str, Any] | None:
    """Return the fields of the audit event for the current command, or None if it changes nothing."""
    context = click.get_current_context(silent=True)
    if context is None or not is_recorded_command(context.command, context.params):
        return None
    values = context.params
    account = next((one for one in list_account_parameters(context.command) if values.get(str(one.name))), None)
    named = "" if account is None else values[str(account.name)]
    words, private_names = [], {"password"} if get_command_record().has_password else set()
    for name, parameter in sorted({str(one.name): one for one in context.command.params}.items()):
        is_account = parameter is account and isinstance(named, str)
        if values.get(name, ()) == () or is_account or isinstance(parameter, UnrecordedOption):
            continue
        if not values[name] and context.get_parameter_source(name) is ParameterSource.DEFAULT:
            continue
        if name.startswith("password"):
            private_names.add("password")
        elif parameter.type is PRIVATE_TEXT or is_undeclared_text(parameter):
            private_names.add(name)
        else:
            words.append(f"{name}={_format_value(values[name])}")
    return {
        "action": context.command_path.removeprefix(context.find_root().command_path).strip(),
        "who": find_caller(),
        "protocol": "admin",
        "email": (named if isinstance(named, str) else named[0]).lower(),
        "domain": values["domain"] if isinstance(values.get("domain"), str) else "",
        "detail": " ".join([*words, *sorted(private_names)]),
    }


def _format_value(value: Any) -> str:
    """Return a value with its spaces, as scripts know it from commands. It cannot pose as a further parameter."""
    from sora.administration.audit_details import format_recorded_value, remove_url_credentials

    if isinstance(value, tuple | list):
        return ",".join(map(_format_value, value))
    if isinstance(value, Mapping):
        return format_recorded_value(tuple(value.items()))
    if value is None or isinstance(value, frozenset | Enum):
        return format_recorded_value(value)
    text = str(getattr(value, "name", "-") if hasattr(value, "read") else value)
    return _FALSE_PARAMETER.sub(r"\1%3D", remove_url_credentials(text))


def describe_origin() -> CallingCommand | None:
    """Return the current command as the origin of the operations that it calls; None if it changes nothing."""
    fields = describe_command()
    if fields is None:
        return None
    return {
        "who": fields["who"],
        "action": fields["action"],
        "event_id": get_command_record().event_id,
        "has_account": bool(fields["email"]),
        "parameters": [word.partition("=")[0] for word in fields["detail"].split(" ")],
    }


async def begin_record(store: MailStore, clock: IReactorTime) -> None:
    """Record the current command before it makes changes, within `record_outcome`. Raises the store's errors."""
    from sora import aio
    from sora.storage.interfaces.audit_trail import AuditEvent

    if (fields := describe_command()) is None:
        return
    event_id = await store.audit_trail.begin_event(AuditEvent(at=datetime.now(UTC), **fields))

    async def write_outcome(status: int) -> None:
        writing = store.audit_trail.end_event(event_id, status)
        await aio.timeout(writing, OUTCOME_TIMEOUT, clock, lambda: Temporary("the database does not answer"))

    get_command_record().event_id = event_id
    get_command_record().write_outcome = write_outcome


@asynccontextmanager
async def record_outcome() -> AsyncIterator[CommandRecord]:
    """Complete the record of the current command, if it has one, with the outcome of a block."""
    record, failure = get_command_record(), None
    try:
        yield record
    except BaseException as error:
        failure = error
        raise
    finally:
        write_outcome, record.write_outcome, record.event_id = record.write_outcome, None, None
        if write_outcome is not None:
            try:
                await write_outcome(int(record.find_status(failure)))
            except SoraError as error:
                print_note(f"warning: the audit log does not say how this command ended: {error}")


async def record_command(store: MailStore, status: int | None = None) -> None:
    """Record the current command in one step: it has ended with a status, or only examines. Raises store errors."""
    from sora.storage.interfaces.audit_trail import AuditEvent

    if (fields := describe_command()) is not None:
        await store.audit_trail.write_events(
            [AuditEvent(at=datetime.now(UTC), status=status and int(status), **fields)]
        )


async def record_export(store: MailStore, email: str, path: str) -> None:
    """Record that the mail of an account is about to be exported. Raises the store's errors."""
    from sora.storage.interfaces.audit_trail import AuditEvent

    event = AuditEvent(
        at=datetime.now(UTC),
        action="export-maildir",
        who=find_caller(),
        protocol="admin",
        email=email,
        detail=f"path={os.path.abspath(path)}",
    )
    await store.audit_trail.write_events([event])
