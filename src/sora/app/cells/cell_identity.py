"""Checks that a database is the cell that the configuration takes it for, and has that cell's object store.

An installation with one database does not import this module.
"""

from sora.aio import Reactor
from sora.config.location import OBJECTS_DIRECTORY
from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid
from sora.storage.postgres.cells.own_cell import CellMembership, OwnCell, read_cell_name
from sora.storage.postgres.cells.router import CellRouter
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.store import PostgresStore


async def find_membership(
    configuration: Configuration, settings: DatabaseSettings, reactor: Reactor, router: CellRouter
) -> CellMembership | None:
    """Return the cell that a database is. Only that of a host without mail, such as a proxy, may be none."""
    name, selected = await read_cell_name(settings, reactor), configuration.selected_cell
    if name is not None and selected in ("", name):
        return CellMembership(name, router)
    if name is not None:
        raise ConfigurationInvalid(
            [f"the database of the pool {selected} is the cell {name}: a pool must have the name of its cell"]
        )
    if selected or configuration.uses_mail_storage():
        database = f"the database of {selected}" if selected else "the database"
        step = "run `sora-admin cells init` or `cells add` first, or `restore --at latest` for a lost cell"
        raise ConfigurationInvalid([f"{database} is not a cell yet: {step}"])
    return None


def name_object_store(configuration: Configuration) -> str:
    """Return where the bodies are. The endpoint is left out, because hosts may reach one bucket by different names."""
    if configuration.s3 is None:
        path = configuration.storage.objects or configuration.embedded.state / OBJECTS_DIRECTORY
        return f"the directory {path.absolute()}"
    prefix = f" with the prefix {configuration.s3.prefix}" if configuration.s3.prefix else ""
    return f"the bucket {configuration.s3.bucket}{prefix}"


async def record_node_objects(configuration: Configuration, store: PostgresStore) -> None:
    """Record a node's object store in its cell. Raises `ConfigurationInvalid` if it is that of another cell's pool."""

    def locate_objects(settings: Configuration) -> tuple[object, str]:
        return None if settings.s3 is None else settings.s3.url, name_object_store(settings)

    own_cell, name = OwnCell(store.database), name_object_store(configuration)
    cell = await own_cell.read_identity()
    sharing = [
        pool.name
        for pool in configuration.pool
        if pool.database is not None
        and locate_objects(configuration.select_cell(pool.name)) == locate_objects(configuration)
    ]
    if cell is not None and sharing and cell.name not in sharing:
        text = f"this node of the cell {cell.name} has {name}, which belongs to the pool {sharing[0]}"
        raise ConfigurationInvalid([f"{text}: the cells would delete each other's bodies"])
    await own_cell.record_object_store(name)


async def check_pool_objects(configuration: Configuration, store: PostgresStore) -> None:
    """Raise `ConfigurationInvalid` if the selected pool has another object store than the nodes of its cell."""
    used, named = await OwnCell(store.database).read_object_store(), name_object_store(configuration)
    if used not in (None, named):
        text = f"the pool {configuration.selected_cell} has {named}, but the nodes of that cell use {used}"
        raise ConfigurationInvalid([f"{text}: correct the pool, or restart a node if its store has changed"])
