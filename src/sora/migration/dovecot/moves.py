"""Moves users between Dovecot and sora, behind proxies that follow the backend of each account.

Passes copy the changes while the user works on the old server. Then the account is paused: its connections are closed,
and new connections and deliveries wait. After the last passes the account is switched to the new server. If the command
is killed before the switch, the user stays on the old server, and the pause expires. After the switch, only messages
that still arrive on the old server have to be copied.
"""

import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

import attrs
from twisted.internet.defer import CancelledError

from sora import aio
from sora.core.errors import SoraError
from sora.migration.dovecot.move_directions import MoveFailed, MoveToDovecot, MoveTools, MoveToSora
from sora.migration.safe_files import PathUnreadable
from sora.storage.interfaces.accounts import AccountRow

PAUSE_SECONDS: Final = 30.0
"""Seconds for which an account is paused at a time. If the command is killed, the pause expires after this time."""
PASSES_MAX: Final = 5
"""Passes before the pause. They end early when a pass is short enough."""
SHORT_PASS: Final = 3.0
"""Seconds: a pass that takes less is short enough for users to wait for it."""
LAST_PASSES_MAX: Final = 20
"""Passes during the pause. They end when a pass finds no changes."""
LATE_ARRIVAL_TIME: Final = 3.0
"""Seconds after the switch in which messages arrive that the old server had already accepted."""


@attrs.frozen(kw_only=True)
class MovePlan:
    """The server to which users move."""

    backend: str
    """The proxies' name for the server; empty for the default server."""
    to_dovecot: bool = False
    """Whether the server is Dovecot."""
    ignores_problems: bool = False
    """Whether users are moved even if some of their mail cannot be copied."""


async def move_users(tools: MoveTools, users: Sequence[str], plan: MovePlan) -> bool:
    """Move users; returns whether all of them have moved with their mail."""
    moves = AccountMoves(tools)
    return all(await aio.run_for_each(users, lambda user: moves.move_user(user, plan), concurrency=tools.run.jobs))


class AccountMoves:
    """The moves of one command."""

    def __init__(self, tools: MoveTools) -> None:
        self._tools = attrs.evolve(tools, options=attrs.evolve(tools.options, is_switching=True))
        self._clock = tools.run.clock
        self._accounts = tools.run.storage.store.accounts
        self._report_step = tools.report_step

    async def move_user(self, user: str, plan: MovePlan) -> bool:
        """Move a user, or continue an interrupted move; returns whether the user has moved with the mail."""
        try:
            return await self._run_move(user, plan)
        except (MoveFailed, PathUnreadable) as error:
            self._report_step(user, f"not moved: {error}")
            return False
        except SoraError as error:
            if error.temporary:
                raise
            self._report_step(user, f"not moved: {error}")
            return False

    async def _run_move(self, user: str, plan: MovePlan) -> bool:
        account = await self._accounts.read_account(user)
        tools = self._tools
        home = await tools.run_in_thread(
            lambda: tools.dovecot.find_mail_location(user, staging=tools.staging, copies=False)
        )
        move = (MoveToDovecot if plan.to_dovecot else MoveToSora)(tools, account, user, home)
        if move.has_moved:
            self._check_problems((await move.fetch_late_mail()).problems, plan)
            await self._accounts.set_backend(account.id, plan.backend)
            self._report_step(user, f"{_describe_backend(plan.backend)}, and has moved already")
            return True
        self._report_step(user, f"still {_describe_backend(account.backend)}; the mail is being copied")
        self._check_problems(await move.find_problems(), plan)
        await move.prepare()
        for _ in range(PASSES_MAX):
            began = time.monotonic()
            self._check_problems((await move.run_pass()).problems, plan)
            if time.monotonic() - began < SHORT_PASS:
                break
        began = time.monotonic()
        async with self._pause_account(account):
            await move.wait_until_quiet()
            for number in range(LAST_PASSES_MAX):
                report = await move.run_pass()
                self._check_problems(report.problems, plan)
                if number and not (report.messages or report.flagged or report.deleted):
                    break
            else:
                raise MoveFailed(
                    "the mail changes all the time, so the copy cannot be finished; "
                    "do programs use it without the proxies?"
                )
            self._check_problems(await move.finish(), plan)
            if not await self._accounts.move_to_backend(account.id, plan.backend, is_served_here=not plan.to_dovecot):
                raise MoveFailed("the pause has ended too soon, before the user was switched; run the command again")
        self._report_step(
            user, f"{_describe_backend(plan.backend)}; connections waited for {time.monotonic() - began:.1f} s"
        )
        await aio.sleep(self._clock, LATE_ARRIVAL_TIME)
        try:
            self._check_problems((await move.fetch_late_mail()).problems, plan)
        except (MoveFailed, PathUnreadable) as error:
            self._report_step(user, f"moved, but repeat the command for the mail that arrived late: {error}")
            return False
        return True

    @staticmethod
    def _check_problems(problems: Sequence[str], plan: MovePlan) -> None:
        if problems and not plan.ignores_problems:
            raise MoveFailed("some mail or settings could not be copied; --despite-problems moves the user anyway")

    @asynccontextmanager
    async def _pause_account(self, account: AccountRow) -> AsyncIterator[None]:
        """Pause an account while the context lasts.

        The switch to the new server ends the pause, and so does an error.
        """

        async def hold() -> None:
            try:
                while True:
                    await aio.sleep(self._clock, PAUSE_SECONDS / 3)
                    await self._accounts.pause(account.id, PAUSE_SECONDS, only_if_paused=True)
            except (CancelledError, SoraError):
                # Without the database the switch fails, too.
                return

        await self._accounts.pause(account.id, PAUSE_SECONDS)
        holding = aio.start(hold())
        try:
            yield
        except Exception:
            holding.cancel()
            await self._accounts.pause(account.id, 0)
            raise
        holding.cancel()


def _describe_backend(backend: str) -> str:
    return f"served by {backend}" if backend else "served by the default server"
