"""S8: the server is killed at each step of sending a message that a script redirects: it arrives, and at most twice.

These start whole servers and take their time: `make faults` runs them.
"""

import contextlib
import os
import signal
import smtplib
import threading
from collections.abc import Callable
from typing import ClassVar

from twisted.trial import unittest

from tests.support.lab import Account, Lab
from tests.support.long import long_test
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

SCRIPT = 'redirect "elsewhere@example.net";'
STEPS = ("connected", "MAIL", "RCPT", "DATA", "content", "answered")
RELAY = """
[process]
workers = 0

[relay]
type = "smtp"
smtp_host = "127.0.0.1:{port}"
smtp_tls = false

[relay_queue]
lease = "10s"
worker_interval = "1s"
retry_backoff = ["1s"]
"""


class KillingSink(SmtpSink):
    """Calls `kill` once when a session reaches the step `deadly`."""

    def __init__(self, kill: Callable[[], None]) -> None:
        self._kill = kill
        self._lock = threading.Lock()
        self.deadly = ""
        super().__init__()

    def reach_step(self, step: str) -> None:
        with self._lock:
            # The previous message may still be answered after it has arrived. Each has its step as its subject.
            if step != self.deadly or (step == "answered" and not self.subjects[step]):
                return
            self.deadly = ""
        self._kill()


def try_delivery(lab: Lab, account: Account, subject: str) -> bool:
    """Try a delivery and return whether it was accepted."""
    with contextlib.suppress(OSError, smtplib.SMTPException):
        connection = smtplib.LMTP("127.0.0.1", lab.lmtp, timeout=30)
        connection.sendmail("sender@example.net", [account.address], f"Subject: {subject}\r\n\r\ntext\r\n")
        connection.close()
        return True
    return False


@long_test
class RelayTests(unittest.SynchronousTestCase):
    timeout: ClassVar = 900

    def test_killing_the_server_while_it_relays_a_sieve_redirect_never_loses_the_message(self) -> None:
        dead = threading.Event()

        def kill() -> None:
            assert lab.pid is not None
            os.killpg(lab.pid, signal.SIGKILL)
            dead.set()

        sink = self.enterContext(KillingSink(kill))
        lab = Lab(RELAY.format(port=sink.port))
        self.addCleanup(lab.remove)
        lab.start()
        account = lab.account()
        lab.admin(
            *("sieve", "put", "--config", str(lab.config), "--email", account.address, "--activate", "-"), stdin=SCRIPT
        )
        for step in STEPS:
            dead.clear()
            sink.deadly = step
            wait_until(lambda step=step: try_delivery(lab, account, step), "a delivery", timeout=120)
            self.assertTrue(dead.wait(120), step)
            # Until the killed server has ended, its ports would pass for those of the new one.
            self.assertEqual(lab.stop(), -signal.SIGKILL)
            lab.start()
            wait_until(lambda step=step: sink.subjects[step], "the redirect", timeout=120)
        counts = dict(sink.subjects)
        self.assertEqual(set(counts), set(STEPS))
        # A sender killed between the reply and its record cannot know of the acceptance (RFC 5321 4.5.5).
        self.assertEqual({step for step, count in counts.items() if count > 1} - {"content", "answered"}, set())
        self.assertLessEqual(max(counts.values()), 2)
