"""Schemathesis hooks for what the descriptions cannot express: how to log in, and valid scripts and messages."""

import os
import re
import uuid
from typing import Any

import requests
import schemathesis
from hypothesis import strategies

SCRIPTS = strategies.sampled_from(
    ("keep;", 'require "fileinto";\r\nfileinto "INBOX";', "if size :over 1M { discard; }")
)
MESSAGES = strategies.builds(
    "To: ann@example.org\r\nSubject: {}\r\n\r\n{}\r\n".format,
    strategies.text("abc äöü", max_size=20),
    strategies.text("abc äöü\n", max_size=200),
)
UNDESCRIBED_RULES = re.compile(
    "the body has .* more than the limit"
    "|is not the account's present main password"
    "|use the `next_after` of an earlier answer"
    "|give at least one of `sender` and `to`"
    "|the file has no line of headings"
    # The patterns of addresses know neither the octets of a local part, nor what `$` and `*` mean in a target.
    "|the local part is malformed|must not contain a \\+detail|targets: invalid"
    # A password has a format in place of the pattern that excludes NUL.
    "|(new|current|password): contains a NUL"
    # In a query, a comma separates two flags.
    "|flags: must have 1 to"
)
"""Reasons for which a request that fits its schema is rightly refused."""
RECEIVER_URL = "http://127.0.0.1:9/events"
schemathesis.openapi.format("uri", strategies.just(RECEIVER_URL))
schemathesis.openapi.format("sieve", SCRIPTS)
schemathesis.openapi.format("message", MESSAGES)
schemathesis.openapi.format("password-hash", strategies.just(f"{{BLF-CRYPT}}$2y$12${'O' * 53}"))
schemathesis.openapi.media_type("application/sieve", SCRIPTS.map(str.encode))
schemathesis.openapi.media_type("message/rfc822", MESSAGES.map(str.encode))


@schemathesis.auth()
class BearerAuth:
    """Provides the admin API's key or a user API token; a revoked token is replaced."""

    def get(self, case: Any, context: Any) -> str:
        """Return the key or a new token."""
        if "KEY" in os.environ:
            return os.environ["KEY"]
        credentials = {"email": os.environ["EMAIL"], "password": os.environ["PASSWORD"]}
        answer = requests.post(f"{case.operation.base_url}/auth/login", json=credentials, timeout=30)
        return str(answer.json()["token"])

    def set(self, case: Any, data: str, context: Any) -> None:
        """Add the Authorization header."""
        case.headers = {**(case.headers or {}), "Authorization": f"Bearer {data}"}


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """Make each Idempotency-Key unique, so that no call gets the stored response of another."""
    if isinstance(case.body, dict) and isinstance(case.body.get("url"), str) and case.body["url"] != RECEIVER_URL:
        # The server would post events to a generated host.
        case.body["url"] = ""
    name = str((case.headers or {}).get("Idempotency-Key", ""))
    if name.isascii() and name.isprintable() and 0 < len(name) < 256 and " " not in name:
        one = str(uuid.uuid4())
        case.headers["Idempotency-Key"] = name[: -len(one)] + one if len(name) > len(one) else name + one


@schemathesis.hook
def filter_failure(context: Any, failure: Any, case: Any, response: Any) -> bool:
    """Keep a failure, unless it comes from a rule that no schema can express."""
    if failure.code == "ST202":
        # Schemathesis takes the `message_id` of a list for the message's id, and sends a null there as `None`.
        is_null_id = "/messages/None" in response.request.url
        return not (is_null_id or UNDESCRIBED_RULES.search(response.text))
    # Older accounts can have domains that the DNS does not allow, so the parser accepts more than its pattern.
    # Schemathesis reports the `if` and `else` of that schema as `allOf`.
    return not (
        failure.code == "ST201" and re.search(r"violates `(pattern|format|anyOf|allOf)` at \S*domain", failure.message)
    )
