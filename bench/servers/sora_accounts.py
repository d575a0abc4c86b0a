"""Creates users and filter scripts in the database of a running sora server.

    python -m bench.servers.sora_accounts create|add-filter CONFIGURATION FIRST LAST

FIRST and LAST are numbers of users. `create` prints the version of sora.
"""

import sys
from importlib.metadata import version
from pathlib import Path

from bench.servers.server import FILTER_SCRIPT, PASSWORD, make_address
from sora.admin.invocation import Invocation
from sora.app.command_storage import CommandStorage
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.protocols.sasl.passwords import hash_password


def main(action: str, configuration: str, first: str, last: str) -> None:
    """Run one of the actions for all users from `first` to `last`."""
    invocation = Invocation(config=Path(configuration))
    addresses = [make_address(number) for number in range(int(first), int(last) + 1)]

    async def create_accounts(storage: CommandStorage, _: object) -> None:
        password_hash = hash_password(PASSWORD, cost=invocation.load_configuration().auth.bcrypt_cost)
        for address in addresses:
            await storage.store.accounts.create(address, password_hash, DEFAULT_MAILBOXES)

    async def add_filters(storage: CommandStorage, _: object) -> None:
        for address in addresses:
            account = (await storage.store.accounts.read_account(address)).id
            await storage.store.scripts.store_script(account, "rules", FILTER_SCRIPT.encode(), count_max=1)
            await storage.store.scripts.activate(account, "rules")

    invocation.run_with_storage(create_accounts if action == "create" else add_filters)
    sys.stdout.write(version("sora") + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
