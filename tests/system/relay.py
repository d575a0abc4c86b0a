"""The relay to which the system's nodes send."""

import contextlib
import threading

from tests.support.blocking_clients import BrokenPromise, eventually, expect, send_by_lmtp
from tests.support.smtp_sink import ReceivedMail, SmtpSink


class RecordingRelay(SmtpSink):
    """Like Postfix, it hands mail for the own domain to sora by LMTP, again after temporary failures."""

    def __init__(self, domain: str, lmtp: tuple[str, int]) -> None:
        self._domain, self._lmtp = domain, lmtp
        super().__init__()

    def take_mail(self, mail: ReceivedMail) -> str:
        reply = super().take_mail(mail)
        for recipient in mail.recipients:
            if recipient.endswith(self._domain):
                threading.Thread(target=self._deliver_copy, args=(recipient, mail.data), daemon=True).start()
        return reply

    def _deliver_copy(self, recipient: str, data: bytes) -> None:
        with contextlib.suppress(BrokenPromise, OSError):
            eventually(lambda: expect(send_by_lmtp(self._lmtp, "", recipient, data)[0] != "4", "deferred"))
