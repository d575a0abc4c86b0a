"""Good mail that fails a strict DMARC policy, because another domain's server passes it on or writes it."""

import base64
import gzip
from typing import Final, NamedTuple

from tests.support.blocklists import RELAYING_DOMAIN as RELAY

STRICT, CAUTIOUS = "strict-example.com", "cautious-example.com"
_PLAIN: Final = "Content-Type: text/plain; charset=utf-8\n"
_TEXT: Final = (
    "Hello Ann,\n\nthe workshop is closed on Monday. Could we look at the drawings on Thursday instead?\n\nKim\n"
)
_FOOTER: Final = f"\n-- \nYou are a member of the list choir@{RELAY}.\nTo leave it, see https://{RELAY}/choir\n"
_LIST: Final = (
    f"List-Id: <choir.{RELAY}>\nList-Post: <mailto:choir@{RELAY}>\n"
    f"List-Unsubscribe: <mailto:choir-leave@{RELAY}>\nPrecedence: list\nSender: choir-bounces@{RELAY}\n"
)
_BROKEN_SIGNATURE: Final = (
    f"DKIM-Signature: v=1; a=rsa-sha256; c=relaxed/relaxed; d={STRICT}; s=one; h=from:to:subject;\n"
    f"\tbh={'A' * 43}=; b={'B' * 171}=\n"
)
_ANSWER: Final = "In-Reply-To: <offer-7@example.org>\nReferences: <offer-7@example.org>\n"


class GoodMail(NamedTuple):
    """A message without the fields that all have."""

    sender: str
    author: str
    subject: str
    fields: str = _PLAIN
    body: str = _TEXT
    to: str = "ann@example.org"


def _make_multipart(subtype: str, *parts: str) -> tuple[str, str]:
    body = "".join(f"--part\n{part}\n" for part in parts)
    return f'Content-Type: multipart/{subtype}; boundary="part"\n', f"{body}--part--\n"


def _make_attachment(type: str, name: str, content: bytes) -> str:
    fields = f'Content-Type: {type}\nContent-Disposition: attachment; filename="{name}"\n'
    return f"{fields}Content-Transfer-Encoding: base64\n\n{base64.encodebytes(content).decode()}"


_WITH_HTML: Final = _make_multipart(
    "alternative",
    f"{_PLAIN}\n{_TEXT}",
    f"Content-Type: text/html; charset=utf-8\n\n<html><body><p>{_TEXT}</p></body></html>",
)
_INVOICE: Final = _make_multipart(
    "mixed",
    f"{_PLAIN}\nHello Ann,\n\nhere is the invoice for the shelves that we built in May.\n",
    _make_attachment("application/pdf", "invoice-118.pdf", b"%PDF-1.4\n%%EOF\n"),
)
_INVITATION: Final = _make_multipart(
    "mixed",
    f"{_PLAIN}\n{_TEXT}",
    "Content-Type: text/calendar; method=REQUEST\n\nBEGIN:VCALENDAR\nMETHOD:REQUEST\nEND:VCALENDAR",
)
_DELIVERY_REPORT: Final = _make_multipart(
    "report; report-type=delivery-status",
    f"{_PLAIN}\nYour message could not be delivered, because the recipient has no room left.",
    f"Content-Type: message/delivery-status\n\nReporting-MTA: dns; mx.{RELAY}\n\n"
    f"Final-Recipient: rfc822; kim@{STRICT}\nAction: failed\nStatus: 5.2.2",
    "Content-Type: text/rfc822-headers\n\nFrom: ann@example.org\nSubject: Our offer",
)
_DMARC_REPORT: Final = _make_multipart(
    "mixed",
    f"{_PLAIN}\nThis is the aggregate report of yesterday for your domain.",
    _make_attachment("application/gzip", "report.xml.gz", gzip.compress(b"<feedback></feedback>", mtime=0)),
)
_KIM, _LEE, _CHOIR = f"kim@{STRICT}", f"lee@{CAUTIOUS}", f"choir@{RELAY}"
_LIST_SENDER, _WEB_SERVER, _FORMER_ADDRESS = f"choir-bounces@{RELAY}", f"www@{RELAY}", f"ann@{RELAY}"
HARD_GOOD_MAIL: Final = {
    "list post": GoodMail(_LIST_SENDER, _KIM, "[choir] Rehearsal", _LIST + _PLAIN, _TEXT + _FOOTER, _CHOIR),
    "list post with a broken signature": GoodMail(
        _LIST_SENDER, _KIM, "[choir] Notes", _BROKEN_SIGNATURE + _LIST + _PLAIN, _TEXT + _FOOTER, _CHOIR
    ),
    "list post under p=quarantine": GoodMail(_LIST_SENDER, _LEE, "[choir] Tea", _LIST + _PLAIN, to=_CHOIR),
    "forward with a rewritten sender": GoodMail(f"SRS0=x1=ab={STRICT}=kim@{RELAY}", _KIM, "Hello", to=_FORMER_ADDRESS),
    "forward with the first sender": GoodMail(_LEE, _LEE, "Drawings", to=_FORMER_ADDRESS),
    "resent letter": GoodMail(_FORMER_ADDRESS, _KIM, "Drawings", f"Resent-From: {_FORMER_ADDRESS}\n{_PLAIN}"),
    "contact form": GoodMail(_WEB_SERVER, _KIM, "Question from the web site"),
    "contact form with HTML": GoodMail(_WEB_SERVER, _LEE, "Question from the web site", *_WITH_HTML),
    "delivery report": GoodMail("", f"mailer-daemon@{STRICT}", "Undelivered mail", *_DELIVERY_REPORT),
    "DMARC report": GoodMail(f"reports@{RELAY}", f"dmarc@{CAUTIOUS}", "Report domain: example.org", *_DMARC_REPORT),
    "reply from another server": GoodMail(f"kim@{RELAY}", _KIM, "Re: Our offer", _ANSWER + _PLAIN),
    "automatic reply": GoodMail("", _LEE, "Away: Our offer", f"Auto-Submitted: auto-replied\n{_ANSWER}{_PLAIN}"),
    "invoice from a service": GoodMail(f"billing@{RELAY}", _KIM, "Invoice 118", *_INVOICE),
    "invitation from a calendar": GoodMail(f"calendar@{RELAY}", _LEE, "Invitation: Drawings", *_INVITATION),
}
