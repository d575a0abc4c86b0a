"""The steps of the container's entry point, with stand-ins for the programs that they run."""

import os
import subprocess
from pathlib import Path
from unittest import mock

from twisted.trial import unittest

from sora.admin.quickstart import container
from sora.core.errors import Impossible
from sora.host.container import volumes
from sora.host.setup import filter_resolver, host, postfix_domains, sender_rewriting, spam_filter

VARIABLES = {"SORA_DOMAIN": "example.org", "SORA_HOSTNAME": "mail.example.org"}


class ContainerStartTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.root = Path(self.mktemp()).absolute()
        self.root.mkdir()
        self.main_cf = self.root / "etc/postfix/main.cf"
        self.main_cf.parent.mkdir(parents=True)
        self.main_cf.write_text(f"smtpd_milters = unix:sora/milter, {spam_filter.MILTER}\n")
        self.steps: list[str] = []
        self.printed: list[str] = []
        self.passwords: list[str] = []
        self.failing: str | None = None
        self.enterContext(mock.patch.dict(os.environ, VARIABLES))
        self.patch(container, "_ROOT", self.root)
        self.patch(container, "PASSWORD_FILE", self.root / "password")
        self.patch(container, "print_text", lambda text, **_: self.printed.append(text))
        self.patch(container, "follow_variables", lambda *_: [])
        self.patch(subprocess, "run", self.run_quickstart)
        self.patch(host, "run_program", self.run_program)
        self.patch(host, "make_folder", lambda *_, **__: None)
        self.patch(host, "wait_until", lambda *_: self.steps.append("wait for Rspamd"))
        self.patch(host, "read_postfix_list", lambda _: ["mail.example.org"])
        self.patch(spam_filter, "is_running", lambda: False)
        self.patch(filter_resolver, "set_up_resolver", lambda _: self.steps.append("choose the resolver"))
        self.patch(postfix_domains, "find_refused_domains", lambda _: [])

    def run_quickstart(self, command: list[str], *, input: bytes, check: bool) -> subprocess.CompletedProcess[bytes]:
        self.passwords.append(input.decode().strip())
        self.assertNotIn(self.passwords[-1], " ".join(command))
        (self.root / "etc/sora.toml").touch()
        (self.root / "var/lib/sora/postgres").mkdir(parents=True, exist_ok=True)
        return subprocess.CompletedProcess(command, int(self.failing == "quickstart"))

    def run_program(self, *words: str) -> str:
        if words[-1] == self.failing:
            raise host.HostCommandFailed(f"{self.failing} does not start")
        self.steps.append(words[-1])
        return ""

    def test_only_the_first_start_runs_quickstart_and_none_prints_the_password(self) -> None:
        container.start_host()
        self.assertIn("Sign in at https://mail.example.org/", self.printed[-1])
        container.start_host()
        self.assertIn("has started", self.printed[-1])
        [password] = self.passwords
        self.assertNotIn(password, "".join(self.printed))
        self.assertEqual(container.PASSWORD_FILE.stat().st_mode & 0o777, 0o600)

    def test_failed_quickstart_is_repeated_with_the_same_password(self) -> None:
        self.failing = "quickstart"
        self.assertRaisesRegex(Impossible, "quickstart has failed", container.start_host)
        self.assertNotIn("postfix", self.steps)
        self.failing = None
        container.start_host()
        self.assertEqual(self.passwords, [container.PASSWORD_FILE.read_text().strip()] * 2)

    def test_postfix_waits_for_rspamd_and_starts_although_sora_has_failed(self) -> None:
        self.failing = "sora"
        container.start_host()
        self.assertIn("sora does not start", self.printed)
        self.assertIn("runs without sora:", self.printed[-1])
        self.assertEqual(self.steps.index("wait for Rspamd") + 1, self.steps.index("postfix"))

    def test_resolver_is_chosen_before_rspamd_starts_and_a_full_disk_does_not_stop_the_start(self) -> None:
        self.patch(spam_filter, "update_checks", mock.Mock(side_effect=OSError("No space left on device")))
        container.start_host()
        self.assertLess(self.steps.index("choose the resolver"), self.steps.index("rspamd"))
        self.assertIn("Rspamd keeps its former settings: No space left on device", self.printed)

    def test_spam_filter_is_not_started_if_postfix_does_not_use_it(self) -> None:
        self.main_cf.write_text(f"smtpd_milters = unix:sora/milter\n# smtpd_milters = {spam_filter.MILTER}\n")
        container.start_host()
        self.assertEqual(self.steps[:3], ["postsrsd", "sora", "postfix"])

    def test_spam_filter_is_started_for_a_single_service_of_postfix(self) -> None:
        self.main_cf.write_text("")
        self.main_cf.with_name("master.cf").write_text("smtp inet\n  -o smtpd_milters=inet:localhost:11332\n")
        container.start_host()
        self.assertEqual(self.steps[:3], ["choose the resolver", "redis-server", "rspamd"])

    def test_secret_of_postsrsd_is_made_only_once(self) -> None:
        self.patch(volumes, "require_mounts", lambda _: None)
        self.patch(container, "update_settings", lambda: None)
        self.patch(sender_rewriting, "SECRET_FILE", self.root / "secret")
        self.patch(host, "write_secret", lambda path, text, **_: path.write_text(text))
        container.prepare_volumes()
        first = sender_rewriting.SECRET_FILE.read_text()
        container.prepare_volumes()
        self.assertEqual(sender_rewriting.SECRET_FILE.read_text(), first)

    def test_quickstart_expects_a_web_server_only_with_the_variable(self) -> None:
        self.failing = "quickstart"
        self.patch(subprocess, "run", run := mock.Mock(wraps=self.run_quickstart))
        for place in ("", "machine"):
            os.environ["SORA_WEB_SERVER"] = place
            self.assertRaises(Impossible, container.start_host)
            self.assertEqual("--web-server" in run.call_args.args[0], bool(place))
