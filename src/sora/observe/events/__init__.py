"""The register of events: the name and the meaning of each line of the log.

To log a new line, add its text, exactly as the program passes it to the logger, to one of the files here. Its
name must not change afterwards, because JSON, syslog and journald contain it. A test compares the register with the
program, and `make docs` writes `docs/reference/events.md` from it.
"""

from typing import Final

from sora.observe.events.clients import CLIENT_EVENTS
from sora.observe.events.fail_over import FAIL_OVER_EVENTS
from sora.observe.events.server import SERVER_EVENTS
from sora.observe.events.storage import STORAGE_EVENTS

REGISTER: Final = {**SERVER_EVENTS, **CLIENT_EVENTS, **STORAGE_EVENTS, **FAIL_OVER_EVENTS}
"""The events by subject."""
BY_TEXT: Final = {one.text: one for events in REGISTER.values() for one in events}
"""The events by the text that the program passes to the logger."""
