"""Creates one test for each dialog in a folder, and runs dialogs in memory or over TCP."""

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, TypeVar

from sora.storage.interfaces.mail_store import MailStore
from tests.dialogs import grammar, script
from tests.dialogs.runner import Run
from tests.dialogs.script import Dialog
from tests.dialogs.world import MemoryDialogServer, TcpDialogServer

T = TypeVar("T", bound=type)
FOLDER = Path(__file__).parent


async def run_in_memory(protocol: str, dialog: Dialog, *, piece: int | None) -> None:
    """Run a dialog over the store in memory, in segments of `piece` octets if it is given.

    All output of an IMAP server must fit the formal syntax, even the lines that the dialog skips.
    """
    world = MemoryDialogServer(dialog, piece=piece)
    await world.set_up()
    world.factory = getattr(world, protocol)()
    run = Run(dialog, world)
    try:
        await run.run_steps()
    finally:
        await run.hang_up()
    if protocol == "imap" and piece is None:
        for client in world.clients:
            grammar.check(bytes(client.heard))


async def run_over_tcp(protocol: str, dialog: Dialog, store: MailStore) -> None:
    """Run a dialog over TCP, with a store on PostgreSQL."""
    from twisted.internet import reactor

    world = TcpDialogServer(store, dialog, reactor)
    await world.set_up()
    world.listen(getattr(world, protocol)())
    run = Run(dialog, world)
    try:
        await run.run_steps()
    finally:
        await run.hang_up()
        await world.tear_down()


def every_dialog(folder: str, *, over_memory: bool, begun: bool = False) -> Callable[[T], T]:
    """Give a test class one test for each dialog of `folder`. The class needs a coroutine `run_dialog(dialog)`.

    `begun`: only the dialogs with `# begin`, whose clients have already sent LOGIN or LHLO.
    """

    def decorate(cls: T) -> T:
        for path in sorted((FOLDER / folder).rglob("*.txt")):
            dialog = script.read(path)
            if (over_memory or not dialog.memory_only) and (dialog.begin or not begun):
                test = _test(dialog)
                test.__name__ = f"test_{dialog.name}"
                setattr(cls, test.__name__, test)
        return cls

    return decorate


def _test(dialog: Dialog) -> Callable[[Any], Coroutine[Any, Any, None]]:
    async def test(self: Any) -> None:
        await self.run_dialog(dialog)

    return test
