"""A program that starts the embedded PostgreSQL, prints the outcome, and keeps running.

Arguments: the state directory, and optionally the directory of PostgreSQL's programs.
"""

import sys
from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.internet.task import react

from sora.aio import Reactor
from sora.core.errors import SoraError
from sora.embedded.postgres import EmbeddedPostgres


async def _own_postgres(reactor: Reactor, state: str, binaries: str = "") -> None:
    server = EmbeddedPostgres(Path(state), reactor=reactor, binaries=Path(binaries) if binaries else None)
    try:
        address = await server.start()
    except SoraError as error:
        _report(f"refused {error}")
    else:
        _report(f"started {address['socket_dir']}")
        await Deferred()


def _report(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def main() -> None:
    """Start the PostgreSQL that the command line names."""
    react(_own_postgres, sys.argv[1:])


if __name__ == "__main__":
    main()
