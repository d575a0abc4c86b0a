"""Makes the columns of Emails for tests."""

from array import array

from sora.mail.emails.email_columns import EmailColumns


def make_columns(uids: list[int], emails: list[int], threads: list[int]) -> EmailColumns:
    """Return the columns of some messages."""
    zeros = array("q", [0] * len(uids))
    return EmailColumns(array("I", uids), array("q", emails), array("q", threads), zeros, zeros)
