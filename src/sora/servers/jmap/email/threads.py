"""The methods of threads (RFC 8621 3)."""

from typing import Any, Final

from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_columns import MISSING_ID
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_ids
from sora.servers.jmap.calls.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import (
    GetObjects,
    answer_get,
    check_count,
    choose_properties,
    list_all_ids,
    write_state,
)

PROPERTIES: Final = ("id", "emailIds")


async def list_thread(context: JmapContext, view: AccountView, thread: int | None) -> list[int]:
    """Return the Emails of a thread in the order in which they arrived."""
    copies = await context.find_copies(view, ObjectKind.THREAD, thread)
    arrived = {
        copy.mailbox.columns.emails[copy.position]: copy.mailbox.columns.arrived[copy.position] for copy in copies
    }
    return sorted((email for email in arrived if email != MISSING_ID), key=lambda email: (arrived[email], email))


async def get_threads(context: JmapContext, command: GetObjects) -> dict[str, Any]:
    """Answer Thread/get."""
    property_names = choose_properties(command.properties, PROPERTIES)
    ids = await list_all_ids(context, ObjectKind.THREAD) if command.ids is None else context.resolve_ids(command.ids)
    check_count(context, ids)
    view = await context.get_view_containing(ObjectKind.THREAD, ids)
    objects = {}
    for id in ids:
        emails = await list_thread(context, view, parse_id(ObjectKind.THREAD, id))
        if emails:
            thread_object = {"id": id, "emailIds": write_ids(ObjectKind.EMAIL, emails)}
            objects[id] = {name: value for name, value in thread_object.items() if name in property_names}
    return answer_get(context, write_state(view), ids, objects)


METHODS: Final = (JmapMethod(name="Thread/get", capability=MAIL, command=GetObjects, handler=get_threads),)
