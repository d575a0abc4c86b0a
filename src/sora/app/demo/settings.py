"""The settings of a server that is tried out without a configuration file."""

from typing import Final

import attrs

from sora.config.model import Configuration
from sora.config.servers import HTTP_API, ServerSection
from sora.observe.log import log_settings

LOCAL_RELAY: Final = "local"
"""The type of the relay that sends nothing away. No file can choose it: a real server would lose its forwards."""
_NEWCOMER_EVENTS: Final = frozenset(("message", "sent", "relay-refused", "sending-refused", "stopped"))


def add_trial_settings(configuration: Configuration) -> Configuration:
    """Return the defaults with the rest of the product: sharing, suggestions, the admin page and a local relay."""
    admin = ServerSection(name="admin", type=HTTP_API, addr="127.0.0.1:1081")
    return attrs.evolve(
        configuration,
        shared_mailboxes=attrs.evolve(configuration.shared_mailboxes, enabled=True),
        address_suggestions=attrs.evolve(configuration.address_suggestions, enabled=True),
        relay=attrs.evolve(configuration.relay, type=LOCAL_RELAY),
        servers={**configuration.servers, admin.name: admin},
    )


def shorten_trial_log(configuration: Configuration) -> None:
    """From now on, log only deliveries and trouble if the server is tried out, so that its links stay in sight."""
    if has_trial_settings(configuration) and not log_settings.shows_debug:
        log_settings.info_events = _NEWCOMER_EVENTS


def has_trial_settings(configuration: Configuration) -> bool:
    """Tell whether a configuration comes from `add_trial_settings`."""
    return configuration.relay.type == LOCAL_RELAY
