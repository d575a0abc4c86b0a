"""/query and /queryChanges for types whose objects change seldom: all objects are read, filtered and sorted."""

from collections.abc import Callable, Mapping
from typing import Any, ClassVar

from sora.servers.jmap.calls.context import JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import QueryObjects, SortKey, answer_query, find_objects
from sora.servers.jmap.changes import GetQueryChanges, answer_query_changes, make_cannot_calculate_error
from sora.servers.jmap.object_types import JsonObject, ObjectType, read_state


class QueriedObjectType(ObjectType):
    """A type whose objects can be queried."""

    sort_keys: ClassVar[Mapping[str, SortKey]]
    """The sort keys by the names that clients use."""

    def read_condition(self, name: str, value: Any) -> Callable[[JsonObject], bool]:
        """Return a function that tests objects by a filter's condition. Raises `KeyError`, `ValueError`."""
        raise KeyError(name)

    def make_methods(self) -> tuple[JmapMethod, ...]:
        """Return the type's methods."""
        methods = (("query", QueryObjects, self.query_objects), ("queryChanges", GetQueryChanges, self.query_changes))
        return (
            *super().make_methods(),
            *(
                JmapMethod(name=f"{self.name}/{name}", capability=self.capability, command=command, handler=handler)
                for name, command, handler in methods
            ),
        )

    async def query_objects(self, context: JmapContext, command: QueryObjects) -> JsonObject:
        """Answer /query."""
        state = await self.read_state(context)
        return await answer_query(context, command, await self.find_ids(context, command), str(state))

    async def query_changes(self, context: JmapContext, command: GetQueryChanges) -> JsonObject:
        """Answer /queryChanges: each changed object is removed, and added at its present position."""
        account = await self.find_log_account(context)
        since = read_state(command.since_query_state)
        changes = await context.services.object_changes.list_changes(account, self.name, since)
        if changes is None:
            raise make_cannot_calculate_error()
        touched = [*changes.created, *changes.updated, *changes.destroyed]
        ids = await self.find_ids(context, command)
        changed = set(touched)
        added = [(index, id) for index, id in enumerate(ids) if id in changed]
        return answer_query_changes(context, command, str(changes.state), touched, added, len(ids))

    async def find_ids(self, context: JmapContext, command: Any) -> list[str]:
        """Return the ids of the objects that a query finds, in order. Raises `MethodError`."""
        objects = (await self.read_objects(context, None)).values()
        return await find_objects(context, command.filter, command.sort, objects, self.read_condition, self.sort_keys)
