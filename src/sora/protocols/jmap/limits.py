"""The limits of JMAP requests: those in the session object (RFC 8620 2), and some that usual clients never reach."""

from typing import Final

import attrs

from sora.config.outgoing import SubmissionSection
from sora.core import limits

ORIGIN_PARAMETERS: Final = {"X-ANSWERS": "$answered", "X-FORWARDS": "$forwarded"}
"""Envelope parameters that name an account and an Email, with the keyword that it gets when the message leaves."""
COPY_PARAMETER: Final = "X-COPY-TO"
"""The envelope parameter that names another account and its mailbox, which gets a copy of the message."""


@attrs.frozen(kw_only=True)
class JmapLimits:
    """The limits for one request, and for the contacts of an account."""

    max_size_upload: int = limits.MESSAGE_MAX
    """`maxSizeUpload`: octets of one upload."""
    max_concurrent_upload: int = limits.JMAP_CONCURRENT_UPLOADS_MAX
    """`maxConcurrentUpload`."""
    max_size_request: int = limits.JMAP_REQUEST_MAX
    """`maxSizeRequest`: octets of one request."""
    max_concurrent_requests: int = limits.JMAP_CONCURRENT_REQUESTS_MAX
    """`maxConcurrentRequests`."""
    max_calls_in_request: int = limits.JMAP_CALLS_MAX
    """`maxCallsInRequest`."""
    max_objects_in_get: int = limits.JMAP_OBJECTS_MAX
    """`maxObjectsInGet`."""
    max_objects_in_set: int = limits.JMAP_OBJECTS_MAX
    """`maxObjectsInSet`."""
    max_size_response: int = limits.JMAP_RESPONSE_MAX
    """Octets of all method responses."""
    max_size_read: int = limits.JMAP_READ_MAX
    """Octets of the messages and blobs that are read."""
    max_size_stored: int = limits.JMAP_STORED_MAX
    """Octets of the messages and blobs that are stored."""
    max_steps_in_request: int = limits.JMAP_STEPS_MAX
    """Steps of work."""
    max_contacts: int = limits.CONTACTS_MAX
    """Contact cards of an account."""
    max_size_contact: int = limits.CONTACT_SIZE_MAX
    """Octets of one card."""
    max_size_contacts: int = limits.CONTACTS_SIZE_MAX
    """Octets of all cards of an account."""

    @property
    def max_terms_in_filter(self) -> int:
        """Words and phrases in one filter of Emails. It rises with `max_steps_in_request`."""
        steps = max(self.max_steps_in_request, limits.JMAP_STEPS_MAX)
        return limits.JMAP_FILTER_TERMS_MAX * steps // limits.JMAP_STEPS_MAX

    def to_json(self) -> dict[str, object]:
        """Return the capability `urn:ietf:params:jmap:core`."""
        return {
            "maxSizeUpload": self.max_size_upload,
            "maxConcurrentUpload": self.max_concurrent_upload,
            "maxSizeRequest": self.max_size_request,
            "maxConcurrentRequests": self.max_concurrent_requests,
            "maxCallsInRequest": self.max_calls_in_request,
            "maxObjectsInGet": self.max_objects_in_get,
            "maxObjectsInSet": self.max_objects_in_set,
            "collationAlgorithms": ["i;ascii-numeric", "i;ascii-casemap", "i;unicode-casemap"],
        }


def make_submission_capability(section: SubmissionSection, size_max: int) -> dict[str, object]:
    """Return the account's capability `urn:ietf:params:jmap:submission`."""
    extensions: dict[str, list[str]] = {"SIZE": [str(size_max)], "DSN": []}
    extensions |= {name: [] for name in (*ORIGIN_PARAMETERS, COPY_PARAMETER)}
    if section.max_delay:
        extensions["FUTURERELEASE"] = [str(int(section.max_delay))]
    return {"maxDelayedSend": int(section.max_delay), "submissionExtensions": extensions}
