"""Makes many accounts in one process beside the server, so that tests need not run `sora-admin` for each.

Arguments: the configuration file, the password, the addresses.
"""

import sys
from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.internet.task import react

from sora.config.load import load_configuration
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.protocols.sasl.passwords import hash_password


async def _create_accounts(reactor: object, config: str, password: str, *addresses: str) -> None:
    # The test of the whole system loads this module beside older releases, which have that function elsewhere.
    from sora.app.wiring.storage import open_for_administration

    configuration = load_configuration(Path(config))
    storage = await open_for_administration(configuration, reactor)
    try:
        secret = hash_password(password, cost=configuration.auth.bcrypt_cost)
        for address in addresses:
            await storage.store.accounts.create(address, secret, DEFAULT_MAILBOXES)
    finally:
        await storage.close()


def main() -> None:
    """Create the accounts named on the command line."""
    react(lambda reactor, *arguments: Deferred.fromCoroutine(_create_accounts(reactor, *arguments)), sys.argv[1:])
