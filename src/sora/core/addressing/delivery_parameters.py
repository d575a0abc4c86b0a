"""The parameters by which a sender asks for delivery reports (RFC 3461 4), as SMTP, LMTP and JMAP know them."""

import re
from typing import Final

SENDER_REPORT_PARAMETERS: Final = {
    "RET": re.compile(r"(?:FULL|HDRS)\Z", re.IGNORECASE),
    "ENVID": re.compile(r"[!-~]{1,100}\Z"),
}
"""The parameters of MAIL, and what their values match."""
RECIPIENT_REPORT_PARAMETERS: Final = {
    "NOTIFY": re.compile(r"(?:NEVER|(?:(?:SUCCESS|FAILURE|DELAY)(?:,(?!\Z)|\Z)){1,3})\Z", re.IGNORECASE),
    "ORCPT": re.compile(r"[A-Za-z0-9-]{1,40};[!-~]{1,500}\Z"),
}
"""The parameters of RCPT, and what their values match."""
