"""Finds the steps that an upgrade needs in this installation, while its database still has the former schema."""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from sora.auth.api_key import is_example_key
from sora.config.letsencrypt import DIRECTORY
from sora.config.model import Configuration
from sora.config.servers import HTTP_API
from sora.core.errors import SoraError
from sora.host.configuration_check import ConfigurationRemark, RemarkSeverity, is_local_only

if TYPE_CHECKING:
    from sora.aio import Reactor
    from sora.storage.postgres.schema.former_release import FormerDatabase

SCHEMA_OF_1_0: Final = 103
SCHEMA_OF_1_1: Final = 113
SCHEMA_OF_1_2: Final = 116
SCHEMA_OF_1_7: Final = 130
_SPOOL_ROOM: Final = 1 << 30
_DATABASE_WAIT: Final = 10.0


def may_have_database(configuration: Configuration) -> bool:
    """Tell whether a server has run on this host with a database that can be asked without starting it."""
    state = configuration.embedded.state
    try:
        if not any(state.iterdir()):
            return False
        from sora.embedded.postgres import find_running_server

        return configuration.database is not None or find_running_server(state) is not None
    except OSError, SoraError:
        return False


async def inspect_database(configuration: Configuration, reactor: Reactor) -> FormerDatabase | None:
    """Return the facts of a configuration's database; None if it is empty or does not answer."""
    from sora import aio
    from sora.app.wiring.closers import Closers, close_all
    from sora.app.wiring.database import find_command_database
    from sora.storage.postgres.schema.former_release import read_former_database

    closers: Closers = []
    try:
        settings = await find_command_database(configuration, reactor, closers)
        reading = aio.start(read_former_database(settings, reactor, range(SCHEMA_OF_1_0, SCHEMA_OF_1_1)))
        return await aio.timeout(reading, _DATABASE_WAIT, reactor, TimeoutError)
    except SoraError, TimeoutError:
        return None
    finally:
        await close_all(closers)


def list_upgrade_steps(configuration: Configuration, former: FormerDatabase | None) -> Iterator[ConfigurationRemark]:
    """Yield an error for whatever would lock people out or stop the start, and a warning for each other step."""
    yield from _check_introspection(configuration, 0 if former is None else former.schema)
    if former is not None:
        yield from _check_schema(former)
        yield from _check_hashes(former)
    if former is None or former.schema >= SCHEMA_OF_1_1:
        return
    for server in configuration.list_started_servers(HTTP_API):
        is_remote = server.allowed_hosts and not is_local_only(configuration, server.name)
        if is_remote and server.api_key is not None and is_example_key(server.api_key.reveal()):
            text = "replace this published key before the upgrade, or its clients on other hosts are locked out"
            yield ConfigurationRemark(RemarkSeverity.ERROR, f"servers.{server.name}.api_key", text)
    for text in (*_list_data_steps(configuration, former), *_list_host_steps(configuration)):
        yield ConfigurationRemark(RemarkSeverity.WARNING, "upgrade", text)


def _check_schema(former: FormerDatabase) -> Iterator[ConfigurationRemark]:
    """During a rolling upgrade, an older node keeps serving only as long as nobody restarts it."""
    from sora.storage.postgres.schema.migrate import find_newest_version

    if former.schema > (newest := find_newest_version()):
        text = f"it has schema {former.schema}, and this sora starts only up to {newest}: install the newer version"
        yield ConfigurationRemark(RemarkSeverity.ERROR, "database", text)


def _check_hashes(former: FormerDatabase) -> Iterator[ConfigurationRemark]:
    """Up to 1.7, sora has computed the hashes of crypt(3) itself, and accepted any salt."""
    from sora.protocols.sasl.passwords import find_problem

    severity = RemarkSeverity.ERROR if former.schema <= SCHEMA_OF_1_7 else RemarkSeverity.WARNING
    for owner, hash in former.unusual_hashes:
        if problem := find_problem(hash):
            text = f"{owner} cannot sign in with the stored hash, because {problem}: set a new password"
            yield ConfigurationRemark(severity, "upgrade", text)


def _check_introspection(configuration: Configuration, schema: int) -> Iterator[ConfigurationRemark]:
    """1.1 has begun to compare `aud` with our client, and 1.2 `client_id` where there is no `aud`."""
    oauth = configuration.oauth
    url = oauth.introspection_url
    # Authentik describes only the tokens of the client that asks, and Keycloak's tokens have an `aud`.
    if oauth.issuer is None or url is None or oauth.audience or "/application/o/introspect" in url:
        return
    is_keycloak = "/protocol/openid-connect/" in url
    is_stricter = schema < (SCHEMA_OF_1_1 if is_keycloak else SCHEMA_OF_1_2)
    advice = (
        "add that to their aud with a mapper, and list it; never list 'account', which all applications' tokens have"
        if is_keycloak
        else "list their aud, or their client IDs if they have no aud"
    )
    yield ConfigurationRemark(
        RemarkSeverity.ERROR if is_stricter else RemarkSeverity.WARNING,
        "oauth.audience",
        f"is missing, so tokens of mail clients are refused unless they are issued to or for {oauth.client_id!r}: "
        f"{advice}",
    )


def _list_data_steps(configuration: Configuration, former: FormerDatabase) -> Iterator[str]:
    if former.schema < SCHEMA_OF_1_0:
        yield f"the database has schema {former.schema}: follow the steps for builds before 1.0 in CHANGELOG.md"
    if former.crossing_lists:
        yield (
            f"{', '.join(former.crossing_lists)} will know their members in other domains only by address, because one "
            "side has its own key or administrator: if they belong to one organisation, link the domains first"
        )
    if former.has_customers:
        yield "a customer's domain now loses its keys and quota if you purge its last account and then create another"
    if former.has_suspended_customers:
        yield (
            "customers can lift your earlier suspensions: afterwards, activate and suspend these accounts again, "
            "so that only you can lift that"
        )
    if former.has_unpacked_texts and configuration.storage.text_packs is None:
        yield (
            "the database will be converted to packs (many messages in one stored object), "
            "unless storage.packs and storage.text_packs are false"
        )
    if former.has_large_buffers and configuration.database is None:
        yield "if memory is short, run `ALTER SYSTEM SET shared_buffers = '32MB'` in the embedded PostgreSQL"


def _list_host_steps(configuration: Configuration) -> Iterator[str]:
    from sora.host.setup import host

    if configuration.cluster.enabled:
        yield "stop all nodes before the first one is upgraded"
    if configuration.storage.compression is None:
        yield "to compress new mail, set storage.compression = true afterwards; earlier versions cannot read it"
    if (section := configuration.active_letsencrypt) is not None and section.directory_url != DIRECTORY:
        yield f"certificates that are not from {section.directory_url} will be replaced at once"
    with suppress(OSError):
        if shutil.disk_usage(configuration.embedded.state).free < _SPOOL_ROOM:
            yield f"large messages will be kept temporarily in {configuration.embedded.state}: make 1 GB of room there"
    with suppress(SoraError, OSError):
        if host.has_program("postconf") and host.read_postfix_list("relayhost"):
            yield "afterwards, run quickstart with --smarthost again, so that refused forwards are not lost"
