"""Makes a change that takes several transactions complete or absent: if a step is refused, earlier ones are undone."""

from collections.abc import Awaitable, Callable
from functools import partial
from types import TracebackType
from typing import ParamSpec, Self

from sora.core.errors import CommitUnknown, SoraError

P = ParamSpec("P")


class UndoSteps:
    """The steps that undo what a change has done so far. As a context manager it runs them if its block raises."""

    def __init__(self) -> None:
        self._steps: list[Callable[[], Awaitable[object]]] = []

    def add(self, step: Callable[P, Awaitable[object]], *arguments: P.args, **named: P.kwargs) -> None:
        """Remember the call that undoes the step which has just succeeded."""
        self._steps.append(partial(step, *arguments, **named))

    async def undo_all(self) -> None:
        """Run the steps, the latest first. Raises `CommitUnknown` if one fails: a refusal would be untrue then."""
        while self._steps:
            try:
                await self._steps.pop()()
            except SoraError as error:
                raise CommitUnknown(f"a part of a refused change could not be undone: {error}") from error

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if isinstance(error, Exception):
            await self.undo_all()
