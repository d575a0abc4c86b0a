"""The settings of cells, and the configuration of a command for one cell."""

from pathlib import Path

from twisted.trial import unittest

from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid

_DIRECTORY = '[cells.directory]\nhosts = ["directory"]\n'
_NODE_WITH_USERS = '[database]\nhosts = ["db"]\n[directory]\ndomains = ["example.org"]\n[directory.sql]\nquery = "q"\n'


def write_pool(name: str, storage: str) -> str:
    return f'[[pool]]\nname = "{name}"\nbackends = ["node"]\n{storage}\n[pool.database]\nhosts = ["db-{name}"]\n'


class CellSettingsTests(unittest.SynchronousTestCase):
    def test_config_is_refused_unless_each_cell_has_its_own_database_and_object_store(self) -> None:
        for text, complaint in (
            ("[cells]\n", r"needs \[cells.directory\]"),
            ("[cells.directory]\n", "cells.directory.hosts: must name"),
            (_DIRECTORY + '[database]\nhosts = ["other", "directory"]\n', "also the database of a cell"),
            (_DIRECTORY.replace('"directory"', '"db-one"') + write_pool("one", 'objects = "/a"'), "also the database"),
            (_DIRECTORY + _NODE_WITH_USERS + '[[pool]]\nname = "one"\nbackends = ["node"]', "needs .pool.database."),
            (_DIRECTORY + write_pool("one", ""), "needs .pool.s3. or objects"),
            (_DIRECTORY + write_pool("A/b", 'objects = "/a"'), "the name of a cell"),
            (write_pool("one", 'objects = "/a"') + write_pool("two", 'objects = "/a"'), "same object store as one"),
        ):
            with self.assertRaisesRegex(ConfigurationInvalid, complaint):
                parse_configuration(text)

    def test_selecting_a_cell_switches_the_config_to_the_database_and_object_store_of_that_cell(self) -> None:
        configuration = parse_configuration(
            f'{_DIRECTORY}[backup]\nplace = "/b"\n' + write_pool("two", 'objects = "/a"')
        )
        selected = configuration.select_cell("two")
        self.assertEqual(selected.database, configuration.pool[0].database)
        self.assertEqual((selected.storage.objects, selected.backup.place), (Path("/a"), None))
        with self.assertRaisesRegex(ConfigurationInvalid, "pools with a database: two"):
            configuration.select_cell("three")
