"""Root is not led elsewhere by the links of other accounts."""

import os
import shutil
import socket
import tempfile
from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.admin.backup.backup_location import open_place
from sora.app.control import client
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid, ObjectStoreUnavailable
from sora.core.processes.process_requests import BACKENDS_LIST
from sora.embedded import home as homes
from sora.embedded import major_upgrade, startup, status
from sora.embedded.lock import open_lock_file
from sora.host.setup import host
from sora.storage.disk.file_writing import make_folders
from sora.storage.disk.object_store import DirectoryObjectStore, find_store_owner
from sora.storage.disk.root_access import (
    FileOwner,
    act_as,
    act_in,
    find_directory_owner,
    find_last_owner,
    read_file_safely,
    write_file_safely,
)
from tests.support.needs import require

OTHER = FileOwner(65534, 65534)


class RootAccessTests(unittest.TestCase):
    """`theirs` belongs to another account, `closed` is only for root."""

    def setUp(self) -> None:
        require("root")
        self.top = Path(tempfile.mkdtemp(prefix="sora-test-links-"))
        self.addCleanup(shutil.rmtree, self.top)
        self.top.chmod(0o755)
        self.theirs, self.closed = self.top / "theirs", self.top / "closed"
        self.theirs.mkdir()
        os.chown(self.theirs, *OTHER)
        self.closed.mkdir(mode=0o700)
        self.secret = self.closed / "secret"
        self.secret.write_text("secret")

    def make_link(self, name: str, target: Path) -> Path:
        (self.theirs / name).symlink_to(target)
        os.lchown(self.theirs / name, *OTHER)
        return self.theirs / name

    def assert_untouched(self) -> None:
        self.assertEqual((list(self.closed.iterdir()), self.secret.read_text()), ([self.secret], "secret"))
        self.assertEqual(self.closed.stat().st_mode & 0o777, 0o700)

    def test_root_creates_a_folder_for_an_account_below_one_with_a_foreign_group(self) -> None:
        os.chown(self.theirs, OTHER.uid, 0)
        with act_as(OTHER):
            make_folders(self.theirs / "new")
        self.assertEqual((self.theirs / "new").stat().st_uid, OTHER.uid)

    def test_writing_a_secret_file_replaces_a_symlink_instead_of_following_it(self) -> None:
        link = self.make_link("key", self.secret)
        host.write_secret(link, "text", group="root")
        self.assertEqual((link.read_text(), link.lstat().st_mode & 0o777), ("text", 0o640))
        self.assert_untouched()

    def test_process_running_as_root_does_not_follow_a_symlink_owned_by_another_user(self) -> None:
        link = self.make_link("dkim", self.closed)
        self.assertRaises(OSError, host.make_folder, link, owner="root", group="root", mode=0o750)
        self.assertRaises(OSError, write_file_safely, link / "new/key", b"", 0o600)
        self.assertRaises(OSError, read_file_safely, link / "secret", 99)
        self.assertRaises(OSError, read_file_safely, self.make_link("key", self.secret), 99)
        self.assert_untouched()

    def test_process_running_as_root_follows_symlinks_owned_by_root(self) -> None:
        (self.top / "folder").symlink_to(self.closed)
        (self.top / "file").symlink_to("folder/secret")
        self.assertEqual(read_file_safely(self.top / "file", 99)[0], b"secret")

    def test_root_drops_its_privileges_before_it_follows_a_symlink_in_the_state_directory(self) -> None:
        self.assertRaises(OSError, open_lock_file, self.make_link("postgres.lock", self.closed / "new"))
        home = self.make_link("postgres", self.closed)
        self.assertRaises(OSError, homes.make_home, self.theirs, homes.SystemAccount("", *OTHER))
        homes.remove_tree(self.closed, home)
        for name in ("PG_VERSION", ".s.PGSQL.1"):
            (self.closed / name).write_text("18")
        (self.closed / major_upgrade.READY_DIRECTORY).mkdir()
        self.assertRaises(PermissionError, status.read_major_version, home)
        self.assertRaises(PermissionError, major_upgrade.finish_move, home)
        startup.clear_sockets(home, self.closed, 1)
        self.assertEqual(set(os.listdir(self.closed)), {"PG_VERSION", ".s.PGSQL.1", "data.ready", "secret"})

    def test_root_process_accesses_a_symlinked_directory_with_the_rights_of_the_symlink_owner(self) -> None:
        third = self.top / "third"
        (third / "data").mkdir(parents=True)
        for path in (third, third / "data"):
            os.chown(path, 1, 1)
        self.assertEqual(find_last_owner(self.make_link("postgres", third) / "data"), OTHER)
        self.assertEqual(homes.choose_account(None, self.theirs).uid, OTHER.uid)
        self.patch(homes, "OUTSIDE_DIRECTORIES", (str(self.top),))
        for target in (third, self.closed, self.theirs / "../third", self.top / ".."):
            write_file_safely(self.theirs / "postgres.location", bytes(target), 0o644, OTHER)
            self.assertIsNone(homes.find_home(self.theirs))
            self.assertRaises(ConfigurationInvalid, homes.make_home, self.theirs, homes.SystemAccount("", *OTHER))

    def test_cli_refuses_a_symlink_as_control_socket(self) -> None:
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(str(self.closed / "socket"))
            other.listen()
            self.make_link(client.SOCKET_NAME, self.closed / "socket")
            with self.assertRaisesRegex(client.ServerNotRunning, "nothing listens"):
                client.send_control_request(self.theirs, BACKENDS_LIST, {}, timeout=1)

    def test_root_privileges_stay_dropped_until_the_outermost_context_manager_exits(self) -> None:
        with act_in(self.theirs):
            with act_in(self.theirs):
                self.assertRaises(PermissionError, self.secret.read_text)
            self.assertRaises(PermissionError, self.secret.read_text)
        self.assert_untouched()

    async def test_disk_store_drops_root_privileges_before_it_accesses_files(self) -> None:
        self.assertEqual(find_directory_owner(self.make_link("place", self.closed)), OTHER)
        store = DirectoryObjectStore(self.theirs, reactor=reactor, owner=find_directory_owner(self.theirs))
        self.addCleanup(store.close)
        await store.put("own", b"mail")
        self.assertEqual((self.theirs / "objects/own").stat().st_uid, OTHER.uid)
        self.make_link("objects/a+", self.closed)
        for call in (lambda: store.get("a/secret"), lambda: store.delete(["a/secret"]), lambda: store.put("a/b", b"")):
            with self.assertRaises(ObjectStoreUnavailable):
                await call()
        self.assert_untouched()

    def test_chown_of_the_backup_directory_skips_the_targets_of_links(self) -> None:
        write_file_safely(self.theirs / "objects/a+/copied", b"", 0o600)
        write_file_safely(self.theirs / "other", b"", 0o600)
        self.make_link("objects/link", self.secret)
        self.make_link("arriving", self.closed)
        os.link(self.secret, self.theirs / "objects/second-name")
        self.patch(host, "find_owner", lambda *_: OTHER)
        host.give_backups_to_server(self.theirs)
        paths = (self.theirs / "objects/a+/copied", self.theirs / "objects/a+", self.theirs / "other", self.secret)
        self.assertEqual([path.stat().st_uid for path in (*paths, self.closed)], [OTHER.uid, OTHER.uid, 0, 0, 0])

    def test_backup_setup_does_not_chown_a_directory_that_holds_other_data(self) -> None:
        self.patch(host, "find_owner", lambda *_: OTHER)
        for path in (self.closed, self.top / "new"):
            host.give_backups_to_server(path)
        self.assertEqual((self.closed.stat().st_uid, (self.top / "new").stat().st_uid), (0, OTHER.uid))

    def test_root_does_not_switch_user_if_a_directory_is_inaccessible_to_its_owner(self) -> None:
        self.assertIsNone(find_directory_owner(self.theirs.rename(self.closed / "copy")))

    def test_disk_store_uses_the_unix_owner_of_a_subfolder_if_root_owns_the_top_folder(self) -> None:
        self.assertIsNone(find_store_owner(self.top))
        for name in ("objects", "arriving"):
            self.theirs = self.theirs.rename(self.top / name)
            self.assertEqual(find_store_owner(self.top), OTHER)

    def test_backup_directory_owned_by_root_is_refused_if_it_contains_symlinks(self) -> None:
        write_file_safely(self.top / "objects/chunks+/file", b"", 0o600)
        (self.top / "other").symlink_to(self.closed)
        for name, target in (("objects/chunks+/a+", self.closed), ("objects/b", self.secret), ("labels", self.closed)):
            (self.top / name).symlink_to(target)
            with self.assertRaises(ConfigurationInvalid) as caught:
                open_place(parse_configuration(""), str(self.top), reactor, [])
            self.assertIn(name, str(caught.exception))
            (self.top / name).unlink()
