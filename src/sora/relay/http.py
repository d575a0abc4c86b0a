"""Sends messages to HTTP services: the relay, with one POST of JSON each, or a spam filter."""

import base64
import ssl
from typing import Any, Final

from twisted.internet.defer import CancelledError
from twisted.internet.error import ConnectError, DNSLookupError
from twisted.web.iweb import IAgentEndpointFactory

from sora.aio import Reactor, returns_deferred, start, timeout
from sora.config.filters import SpamTrainingSection
from sora.core.network.tls_context import describe_tls_error
from sora.storage.interfaces.carrier import (
    CarrierAccepted,
    CarrierPostponed,
    CarrierRefused,
    CarrierUnreachable,
    OutgoingLetter,
)
from sora.transport.web_client import LimitedWebClient, WebAnswer, find_cause

_ANSWER_MAX: Final = 4_096
_TEMPORARY_CODES: Final = frozenset((401, 403, 408, 425, 429))
"""Refusals that do not concern the message: wrong credentials or a temporary state."""
_SERVICE_CODES: Final = frozenset((401, 429, 503))
"""Answers that every other message would get now as well."""


RELAY_TIMEOUT: Final = 600.0
"""Seconds within which the relay must answer. After a timeout the message is sent again."""
RELAY_CONNECT_TIMEOUT: Final = 30.0


class MessagePoster:
    """Posts messages over persistent connections."""

    _final_codes: tuple[int, ...] = ()
    """Statuses beside 2xx after which nothing is left to do."""

    def __init__(
        self,
        reactor: Reactor,
        time_max: float,
        *,
        connect_timeout: float | None = None,
        endpoints: IAgentEndpointFactory | None = None,
    ) -> None:
        """`time_max`: seconds until the answer must be complete; also the default of `connect_timeout`.

        `endpoints` makes the connections; without it, they may lead to any address.
        """
        self._reactor = reactor
        self._time_max = time_max
        self._client = LimitedWebClient(
            reactor,
            body_max=_ANSWER_MAX,
            persistent=True,
            endpoints=endpoints,
            connect_timeout=connect_timeout or time_max,
        )

    async def post(self, url: str, headers: dict[str, str], **body: Any) -> CarrierAccepted:
        """Post a message.

        Status 4xx refuses it for good, except for temporary reasons; `body`: see treq's `data`, `json`.
        """
        answer = await self.exchange(url, headers, **body)
        code, summary = answer.status, answer.summary
        if 200 <= code < 300 or code in self._final_codes:
            return CarrierAccepted(url, summary)
        if 400 <= code < 500 and code not in _TEMPORARY_CODES:
            raise CarrierRefused(summary, "5.0.0", url)
        raise (CarrierUnreachable if code in _SERVICE_CODES else CarrierPostponed)(summary, "4.3.0", url)

    async def exchange(self, url: str, headers: dict[str, str], **body: Any) -> WebAnswer:
        """Send a request, and return the answer with the beginning of its body.

        Raises `CarrierUnreachable`, and `CarrierPostponed` if the answer is late or incomplete.
        """
        request = start(self._client.send_request("POST", url, headers, **body))
        try:
            return await timeout(request, self._time_max, self._reactor, TimeoutError)
        except CancelledError:
            raise
        except (ConnectError, DNSLookupError) as error:
            raise CarrierUnreachable(f"cannot connect to {url}: {error}", "4.4.1", url) from None
        except Exception as error:  # noqa: BLE001  whatever a request meets is the other side's trouble
            if isinstance(cause := find_cause(error), ssl.SSLError):
                raise CarrierPostponed(describe_tls_error(cause), "4.4.1", url) from None
            raise CarrierPostponed(str(error) or type(error).__name__, "4.4.1", url) from None

    @returns_deferred
    async def close(self) -> None:
        """Close idle connections."""
        await self._client.close()


class HttpCarrier(MessagePoster):
    """Implements `MailCarrier` with requests such as `{"from": …, "recipients": […], "message": …}`.

    A message that is not valid UTF-8 is sent as `message_base64`.
    """

    def __init__(self, url: str, auth_token: str | None, reactor: Reactor) -> None:
        super().__init__(reactor, RELAY_TIMEOUT, connect_timeout=RELAY_CONNECT_TIMEOUT)
        self._url = url
        self._headers = {"Authorization": f"Bearer {auth_token}"} if auth_token is not None else {}

    @returns_deferred
    async def send(self, letter: OutgoingLetter) -> CarrierAccepted:
        """Post a message. Raises the errors of `post`."""
        if ";R" in (letter.dsn_options.by or ""):
            # RFC 2852 4.1.4: the message must only go to a server that respects the time limit.
            text = "the message has a delivery deadline (DELIVERBY), which an HTTP relay does not support"
            raise CarrierRefused(text, "5.3.3", self._url)
        return await self.post(self._url, self._headers, json=_make_request_body(letter))


def _make_request_body(letter: OutgoingLetter) -> dict[str, Any]:
    document: dict[str, Any] = {"from": letter.sender, "recipients": [letter.recipient]}
    try:
        document["message"] = letter.content.decode()
    except UnicodeDecodeError:
        document["message_base64"] = base64.b64encode(letter.content).decode()
    return document


TYPE_PLACEHOLDER: Final = "{type}"
"""Replaced by `spam` or `ham` in the endpoint's address."""


class SpamTrainer(MessagePoster):
    """Implements `MailCarrier`; the recipient is `spam` or `ham`."""

    _final_codes = (422,)
    """Rspamd 4 answers this for a message that is too short to learn."""

    def __init__(self, settings: SpamTrainingSection, reactor: Reactor) -> None:
        super().__init__(reactor, settings.timeout)
        self._settings = settings

    @returns_deferred
    async def send(self, letter: OutgoingLetter) -> CarrierAccepted:
        """Post a message as it was delivered. Raises the errors of `post`."""
        settings = self._settings
        url = settings.endpoint.replace(TYPE_PLACEHOLDER, letter.recipient)
        if len(letter.content) > settings.max_message_size:
            return CarrierAccepted(url, "not sent: larger than spam_training.max_message_size")
        headers = {"Content-Type": "message/rfc822", "X-Sora-Type": letter.recipient}
        if settings.auth_token is not None:
            headers["Authorization"] = f"Bearer {settings.auth_token.reveal()}"
        if settings.password is not None:
            # The controller of Rspamd expects its password here.
            headers["Password"] = settings.password.reveal()
        return await self.post(url, headers, data=letter.content)
